# Stands in for the commands by which the runbooks reach other machines. A machine is a network
# namespace and a directory in $MACHINES.

ssh() {
  local host=$1
  shift
  (cd "$MACHINES/$host" && ip netns exec "$host" env -u CONSENSUS_ADDR -u CONSENSUS_TLS__DIR bash -ec "$*")
}

scp() {
  local arguments=() argument
  for argument; do
    [[ $argument == n?:* ]] && argument=$MACHINES/${argument/://}
    arguments+=("$argument")
  done
  cp "${arguments[@]}"
}

sudo() { "$@"; }

is_running() { [ -e pid ] && kill -0 "$(cat pid)" 2>/dev/null; }

systemctl() {
  if [ "$1" != start ] && is_running; then
    kill "$(cat pid)"
    while is_running; do sleep 0.05; done
  fi
  if [ "$1" != stop ] && ! is_running; then
    LD_PRELOAD=$TOOLS/disk_faults.so $(sed -n 's|^ExecStart=/var/lib/counter|.|p' "$UNIT") >>log 2>&1 </dev/null &
    echo $! >pid
  fi
}
