"""Stands in for the commands of kubectl in docs/operating.md#kubernetes.

A pod is a process in a network namespace. Its files are in a directory with its name.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import yaml
from cluster import OPS, credentials, eventually, request

SERVICE, BUDGET, STATEFUL = yaml.safe_load_all((OPS / "statefulset.yml").read_text())
SPEC = STATEFUL["spec"]
(CONTAINER,) = SPEC["template"]["spec"]["containers"]
IMAGE = dict(line.split(" ", 1) for line in (OPS / "Containerfile").read_text().splitlines() if line)
PODS = [f"{STATEFUL['metadata']['name']}-{SPEC['ordinals']['start'] + i}" for i in range(SPEC["replicas"])]


def address(pod: str) -> str:
    return f"{pod}.{SERVICE['metadata']['name']}:4701"


def environment(pod: str) -> dict[str, str]:
    fields = {"metadata.labels['apps.kubernetes.io/pod-index']": pod.split("-")[-1]}
    env = {}
    for it in CONTAINER["env"]:
        value = it.get("value") or fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
        env[it["name"]] = re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], value)
    return env


def launch(pod: str, command: list[str], **options: object) -> subprocess.Popen:
    env = {name: re.sub("^/", f"{Path.cwd()}/{pod}/", value) for name, value in environment(pod).items()}
    env.update(PATH=os.environ["PATH"], CONSENSUS_ELECTION_TIMEOUT="500ms")
    return subprocess.Popen(["ip", "netns", "exec", pod, *command], env=env, stdin=subprocess.DEVNULL, **options)


def start(pod: str) -> None:
    volumes = {it["name"]: it["secret"]["secretName"] for it in SPEC["template"]["spec"]["volumes"]}
    for claim in SPEC["volumeClaimTemplates"]:
        name = claim["metadata"]["name"]
        volumes[name] = volume = f"{name}-{pod}"
        if Path(volume, "deleted").exists():
            shutil.rmtree(volume)
        Path(volume).mkdir(exist_ok=True)
    for mount in CONTAINER["volumeMounts"]:
        path = Path(pod + mount["mountPath"])
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        path.symlink_to(Path(volumes[mount["name"]]).resolve(strict=True))
    with open(f"{pod}/log", "a") as log:
        process = launch(pod, json.loads(IMAGE["ENTRYPOINT"]) + CONTAINER["args"], stdout=log, stderr=log)
    Path(pod, "pid").write_text(str(process.pid))


def stop(pod: str, how: int = signal.SIGTERM) -> None:
    file = Path(pod, "pid")
    if file.exists() and (process := Path("/proc", file.read_text())).exists():
        os.kill(int(process.name), how)
        eventually(lambda: not process.exists())


def passes(pod: str, probe: str = "readinessProbe") -> bool:
    try:
        return request(address(pod), CONTAINER[probe]["httpGet"]["path"], tls=credentials())[0] == 200
    except OSError:
        return False


def disruptions_allowed() -> int:
    return BUDGET["spec"]["maxUnavailable"] - sum(not passes(pod) for pod in PODS)


def main(arguments: list[str]) -> None:
    match arguments:
        case ["create", "secret", "generic", name, "--from-file", directory, *_, "--from-literal", literal]:
            files = [(it.name, it.read_text()) for it in Path(directory).iterdir()]
            print(json.dumps([name, [*files, literal.split("=", 1)]]))
        case ["apply", "-f", "-"]:
            name, files = json.load(sys.stdin)
            Path(name).mkdir(exist_ok=True)
            for file, text in files:
                Path("draft").write_text(text)
                Path("draft").chmod(0o440)
                Path("draft").rename(f"{name}/{file}")
        case ["apply", "-f", "ops/statefulset.yml"]:
            assert (SPEC["podManagementPolicy"], SPEC["updateStrategy"]["type"]) == ("Parallel", "OnDelete")
            for pod in PODS:
                if not Path(pod).exists():
                    start(pod)
        case ["wait", "pdb/counter", "--for=jsonpath={.status.disruptionsAllowed}=1", _]:
            eventually(lambda: disruptions_allowed() == 1)
        case ["get", "pod", _, "-o", "jsonpath={.metadata.namespace}"]:
            print("default")
        case ["create", "--raw", path, "-f", "-"]:
            pod = json.load(sys.stdin)["metadata"]["name"]
            assert path == f"/api/v1/namespaces/default/pods/{pod}/eviction"
            assert BUDGET["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow"
            if passes(pod) and disruptions_allowed() < 1:
                sys.exit("the disruption budget forbids it")
            main(["delete", "pod", pod])
        case ["delete", "pvc", claim, "--wait=false"]:
            Path(claim, "deleted").touch()
        case ["delete", "pod", *pods]:
            for action in stop, start:
                for pod in pods:
                    action(pod)
        case ["exec", pod, "--", *command]:
            sys.exit(launch(pod, command).wait())
        case _:
            sys.exit(f"unknown command: {arguments}")


if __name__ == "__main__":
    main(sys.argv[1:])
