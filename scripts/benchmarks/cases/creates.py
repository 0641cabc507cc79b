"""The rate, latency and cost of creates in a cluster."""

import json
import statistics
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.trial import MILLION, Figures, Trial, call, free_address, timed, until


def single_creates(trial: Trial, count: int = 100_000) -> Figures:
    report = trial.bench(f"-n {count} --pending -c 64 --no-probes")["creates"]
    return {"creates/s": report["per_s"], "p99 ms": report["latency_ms"]["p99"]}


def creates(trial: Trial) -> Figures:
    """Sends single creates to three nodes, 64 in flight."""
    trial.found(3)
    return single_creates(trial)


def etcd(trial: Trial) -> Figures:
    """Runs `creates`, then sends 256-byte puts to three members of etcd. Needs etcd and h2load.

    Debian and conda-forge have only etcd 3.4. To build the latest one, run these in an empty folder:

        go mod init build && go get go.etcd.io/etcd/server/v3@latest && go build -o etcd go.etcd.io/etcd/server/v3
    """
    figures = creates(trial)
    trial.kill()
    clients, peers = ([free_address() for _ in range(3)] for _ in range(2))
    members = ",".join(f"{name}=http://{peer}" for name, peer in enumerate(peers))
    for name, (client, peer) in enumerate(zip(clients, peers, strict=True)):
        urls = f"--listen-client-urls http://{client} --advertise-client-urls http://{client}"
        urls += f" --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer}"
        trial.spawn(f"etcd --name {name} --initial-cluster {members} {urls}")
    until(lambda: all(call(client, "/health") for client in clients))
    # The file holds a gRPC frame with a PutRequest for the key "k".
    message = b"\x0a\x01k\x12\x80\x02" + b"x" * 256
    (trial.folder / "put").write_bytes(len(message).to_bytes(5, "big") + message)

    def latencies_ms(client: str) -> list[float]:
        trial.run(f"h2load -n 10000 -c 21 --log-file={client} -H content-type:application/grpc -d put http://{client}/etcdserverpb.KV/Put")
        return [int(line.split()[2]) / 1e3 for line in (trial.folder / client).read_text().splitlines()]

    def revision() -> int:
        return int(json.loads(call(clients[0], "/v3/kv/range", '{"key":"aw=="}'))["header"]["revision"])

    first, began = revision(), time.monotonic()
    with ThreadPoolExecutor(3) as pool:
        times = [ms for part in pool.map(latencies_ms, clients) for ms in part]
    took = time.monotonic() - began
    return figures | {"etcd puts/s": (revision() - first) / took, "etcd p99 ms": statistics.quantiles(times, n=100)[98]}


def costs(trial: Trial) -> Figures:
    """Measures each kind of thread's microseconds for a create and a run, summed over three nodes."""
    def spent_ns() -> Counter[str]:
        until(trial.is_idle)
        threads = (thread for node in trial.nodes for thread in Path(f"/proc/{node.pid}/task").iterdir())
        return sum((Counter({(own / "comm").read_text().strip(): int((own / "schedstat").read_text().split()[0])}) for own in threads), Counter())

    trial.found(3)
    figures, before = dict[str, float](), spent_ns()
    for name, count, options in (
        ("single", 100_000, "--pending -c 256"),
        ("batched", 500_000, "--pending --batch 1000 -c 8"),
        ("batched and run", 200_000, "--delay 10 --batch 1000 -c 8 --wait 200"),
    ):
        trial.bench(f"-n {count} {options} --no-probes")
        after = spent_ns()
        figures |= {f"{name}: {thread}": ns / count / 1e3 for thread, ns in (after - before).items() if ns > count * 500}
        before = after
    return figures


def join(trial: Trial) -> Figures:
    """Adds a fourth node to a cluster with a million orders, during 500 creates a second."""
    trial.found(3)
    trial.fill(range(MILLION))
    until(trial.is_idle)
    with ThreadPoolExecutor() as pool:
        load = pool.submit(trial.bench, "-n 15000 --rate 500 --delay 2 --exact --no-probes")
        trial.start(4)
        took, report = timed(trial.settle), load.result()
    latency = report["creates"]["latency_ms"]
    return {"balanced s": took, "slowest ms": latency["max"], "p99 ms": latency["p99"], "lateness p99 ms": report["callbacks"]["lateness_ms"]["p99"]}


CASES = [creates, etcd, costs, join]
