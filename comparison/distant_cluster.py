"""A cluster of the example `pages` whose links can be delayed, to count the round trips of a call."""
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from threading import Thread
from typing import Self

from pages_cluster import Cluster

ROUND_TRIP_SECONDS = 0.2
REPEATS = 5
READ_BYTES = 1 << 16

# Data with the time of its delivery. `None` ends the connection.
Packets = SimpleQueue[tuple[float, bytes] | None]


class DistantCluster(Cluster):
    """Peers reach each node through a proxy."""

    delay_seconds = 0.0

    def count_round_trips(self, call: Callable[[], object]) -> float:
        """Returns by how many round trips a call takes longer once the links are delayed."""
        undelayed = shortest_time(call)
        self.delay_seconds = ROUND_TRIP_SECONDS / 2
        delayed = shortest_time(call)
        self.delay_seconds = 0
        return (delayed - undelayed) / ROUND_TRIP_SECONDS

    def __enter__(self) -> Self:
        for node in range(self.founders):
            listener = self.enter_context(socket.create_server(parse_address(self.peers[node])))
            in_background(self.accept, listener, self.listen_address(node))
        return super().__enter__()

    def listen_address(self, node: int) -> str:
        """The proxy has the address that peers know, so the node gets one of the unused ones."""
        return self.peers[self.founders + node]

    def accept(self, listener: socket.socket, target: str) -> None:
        while True:
            caller, _ = listener.accept()
            in_background(self.connect, caller, target)

    def connect(self, caller: socket.socket, target: str) -> None:
        with caller, socket.create_connection(parse_address(target)) as node:
            in_background(self.forward, node, caller)
            self.forward(caller, node)

    def forward(self, source: socket.socket, sink: socket.socket) -> None:
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        under_way: Packets = SimpleQueue()
        in_background(deliver, under_way, sink)
        with suppress(OSError):
            while data := source.recv(READ_BYTES):
                under_way.put((time.monotonic() + self.delay_seconds, data))
        under_way.put(None)


def deliver(under_way: Packets, sink: socket.socket) -> None:
    while packet := under_way.get():
        due, data = packet
        time.sleep(max(0, due - time.monotonic()))
        sink.sendall(data)
    sink.shutdown(socket.SHUT_RDWR)


def in_background(work: Callable[..., None], *arguments: object) -> None:
    def run_until_closed() -> None:
        with suppress(OSError):
            work(*arguments)

    Thread(target=run_until_closed, daemon=True).start()


def parse_address(address: str) -> tuple[str, int]:
    host, port = address.split(":")
    return host, int(port)


def shortest_time(call: Callable[[], object]) -> float:
    times = []
    for _ in range(REPEATS):
        began = time.monotonic()
        call()
        times.append(time.monotonic() - began)
    return min(times)
