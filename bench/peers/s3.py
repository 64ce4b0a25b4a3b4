"""Compares kho-s3 with MinIO, SeaweedFS and Garage. `bench/compare --s3` runs `s3.py BIN [OPTION...]`.

Each system has three nodes, syncs an object before it acknowledges it, and survives the loss of a node. One node
serves all requests. Secured kho and MinIO use TLS towards the client and between their nodes, and the others use none.
Each round starts every system anew.
"""

import argparse
import contextlib
import hmac
import json
import os
import secrets
import shutil
import socket
import statistics
import subprocess
import time
from pathlib import Path

from measure import describe_machine, progress
from results import capitalise, factor, number
from script import ignore_configuration, local_nodes, run, run_main, scratch_directory, selection
from servers import create_certificate, free_ports, start, start_etcd, stop, wait_until

LOADS = {"4 KiB": (4 << 10, 32), "64 MiB": (64 << 20, 4)}  # the size of an object, and the connections
KEY, SECRET = "GK" + secrets.token_hex(12), secrets.token_hex(32)  # Garage requires this form.


def retry(*argv):
    """Runs a program until it succeeds."""
    argv = [str(arg) for arg in argv]
    wait_until(lambda: subprocess.run(argv, capture_output=True, check=False).returncode == 0, " ".join(argv), [])


class Peer:
    """A subclass starts its servers in launch(), and returns the port of its S3 service."""

    scheme = "http"

    def __init__(self, directory):
        self.directory, self.processes = directory, []

    def close(self):
        stop(self.processes)

    def start(self, *argv):
        self.processes.append(start(argv, f"{self.directory}/log"))

    @classmethod
    @contextlib.contextmanager
    def serve(cls, _programs):
        with scratch_directory() as directory, contextlib.closing(cls(directory)) as peer:
            os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET)
            port = peer.launch()
            retry("s3cmd", "--config=/dev/null", "--ssl" if cls.scheme == "https" else "--no-ssl", "--no-check-certificate",
                  "--region=us-east-1", "--host-bucket=", f"--host=127.0.0.1:{port}", "mb", "s3://bench")
            yield cls.scheme, port, [process.pid for process in peer.processes]


class MinIO(Peer):
    """Two data shards and one parity shard. MinIO always syncs."""

    scheme = "https"

    def launch(self):
        ports, host = free_ports(3), os.environ.get("KHO_BENCH_ADDRESS", "127.0.0.1")  # see bench/compare
        (certs := Path(self.directory, "certs")).joinpath("CAs").mkdir(parents=True)
        create_certificate(certs / "private.key", certs / "public.crt", host)
        shutil.copy(certs / "public.crt", certs / "CAs")
        drives = [f"https://{host}:{port}{self.directory}/{port}" for port in ports]
        for port in ports:  # Without MINIO_CI_CD, it refuses drives on the root file system.
            self.start("env", "MINIO_CI_CD=1", "MINIO_BROWSER=off", "MINIO_UPDATE=off", f"MINIO_ROOT_USER={KEY}",
                       f"MINIO_ROOT_PASSWORD={SECRET}", "minio", "server", "--certs-dir", certs,
                       "--address", f"{host if host == '127.0.0.1' else ''}:{port}", *drives)
        return ports[0]


class SeaweedFS(Peer):
    """Two copies. Its option fsync has no effect on S3 puts, so the file system syncs each write to a
    volume. The names are in etcd, because the default store has only one copy."""

    def launch(self):
        leader, *_ = start_etcd(self.directory, self.processes)
        Path(self.directory, "filer.toml").write_text(f'[etcd]\nenabled = true\nservers = "{leader}"\n')
        ports = iter(free_ports(16))
        masters = [(next(ports), next(ports)) for _ in range(3)]
        peers = ",".join("127.0.0.1:%d.%d" % master for master in masters)
        s3_port = next(ports)
        gateway = ["-filer", f"-filer.port={next(ports)}", f"-filer.port.grpc={next(ports)}", "-s3",
                   f"-s3.port={s3_port}", f"-s3.port.grpc={next(ports)}", "-s3.port.iceberg=0"]
        for i, (port, grpc_port) in enumerate(masters):
            os.makedirs(volumes := f"{self.directory}/weed{i}/volumes")
            run("chattr", "+S", volumes)
            self.start("env", "-C", self.directory, "TMPDIR=.", "weed", "server", f"-dir={volumes}", "-ip=127.0.0.1",
                       f"-master.dir=weed{i}", f"-volume.dir.idx=weed{i}", "-volume.preStopSeconds=0",
                       f"-master.port={port}", f"-master.port.grpc={grpc_port}", f"-master.peers={peers}",
                       "-master.electionTimeout=1s", "-master.defaultReplication=001", "-volume.max=100",
                       f"-volume.port={next(ports)}", f"-volume.port.grpc={next(ports)}", *gateway)
            gateway = []
        return s3_port


class Garage(Peer):
    """Three copies, of which two are synced before a write succeeds."""

    def launch(self):
        ports, nodes = free_ports(6), []
        for i in range(3):
            config = Path(self.directory, f"{i}.toml")
            config.write_text(f"""metadata_dir = "{self.directory}/meta{i}"
                data_dir = "{self.directory}/data{i}"
                replication_factor = 3
                metadata_fsync = true
                data_fsync = true
                compression_level = "none"
                rpc_bind_addr = "127.0.0.1:{ports[3 + i]}"
                rpc_public_addr = "127.0.0.1:{ports[3 + i]}"
                rpc_secret = "{SECRET}"
                s3_api = {{ s3_region = "us-east-1", api_bind_addr = "127.0.0.1:{ports[i]}" }}""")
            self.start("env", "RUST_LOG=warn", "garage", "-c", config, "server")
            retry("garage", "-c", config, "status")
            nodes.append(run("garage", "-c", config, "node", "id", "-q").decode().strip())
        garage = ("garage", "-c", config)
        for node in nodes[:2]:
            retry(*garage, "node", "connect", node)
        for i, node in enumerate(nodes):
            retry(*garage, "layout", "assign", "-z", i, "-c", "100G", node.split("@")[0])
        retry(*garage, "layout", "apply", "--version", 1)
        retry(*garage, "key", "import", "--yes", KEY, SECRET)
        retry(*garage, "key", "allow", "--create-bucket", KEY)
        return ports[2]


def kho_pids(nodes):
    return [file.read_text().split()[0] for file in Path(nodes.scratch).rglob("*pid")]


@contextlib.contextmanager
def serve_kho(programs):
    with local_nodes(programs, "--s3", "--memory", "1G") as nodes:
        nodes.kho("collection", "create", "bench", "--objects")
        variables = nodes.kho("local", "status", "--json")["s3"]
        os.environ.update(variables)
        yield "http", variables["AWS_ENDPOINT_URL"].rsplit(":", 1)[1], kho_pids(nodes)


@contextlib.contextmanager
def serve_secured_kho(programs):
    """The gateway of `kho local` serves only plain HTTP, so this starts one of its own."""
    with local_nodes(programs, "--secure", "--memory", "1G") as nodes, contextlib.closing(Peer(nodes.scratch)) as gateway:
        pki, keys, key, certificate = (Path(nodes.scratch, name) for name in ("nodes/pki", "keys", "https.key", "https.crt"))
        nodes.kho("collection", "create", "bench", "--objects")
        nodes.kho("grant", "add", "gateway", "bench", "write", "--purpose", "bench", "--until", "1y")
        nodes.kho("cert", "issue", "service", "gateway", "--ca", pki)

        create_certificate(key, certificate)
        keys.touch(0o600)
        keys.write_text(f"{KEY} {SECRET}\n")
        os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET)

        port, = free_ports(1)
        gateway.start(f"{programs}/kho-s3", "serve", "--cluster", nodes.cluster, "--certs", pki / "service/gateway",
                      "--access-keys", keys, "--listen", f"127.0.0.1:{port}", "--https-cert", certificate, "--https-key", key)
        wait_until(lambda: socket.create_connection(("127.0.0.1", port)).close() is None, "kho-s3", gateway.processes)
        yield "https", port, [*kho_pids(nodes), gateway.processes[0].pid]


# The label of each system, its program, and a context that starts it and yields its scheme, its port and its processes.
SYSTEMS = {"kho-secured": ("kho-s3, secured, 3 copies", "kho-s3", serve_secured_kho),
           "kho": ("kho-s3, 3 copies", "kho-s3", serve_kho),
           "minio": ("MinIO, TLS, 2 data + 1 parity", "minio", MinIO.serve),
           "seaweedfs": ("SeaweedFS, 2 copies", "weed", SeaweedFS.serve),
           "garage": ("Garage, 3 copies", "garage", Garage.serve)}


def cpu_seconds(pids):
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(field[11]) + int(field[12]) for field in fields) / os.sysconf("SC_CLK_TCK")


def measure(options, scheme, port, pids):
    """Yields each case with its objects per second, the servers' CPU ms per MiB, and the generator's cores."""
    now, key = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), b"AWS4" + os.environb[b"AWS_SECRET_ACCESS_KEY"]
    for part in now[:8], "us-east-1", "s3", "aws4_request":
        key = hmac.digest(key, part.encode(), "sha256")
    load = (f"{options.bin}/s3_load", scheme, port, os.environ["AWS_ACCESS_KEY_ID"], now, key.hex())
    for _ in range(2):  # The warm-up. SeaweedFS fails some puts until it has created its volumes.
        retry(*load, "put", 1000, 0.5, *[0] * 32)
    for label, (size, connections) in LOADS.items():
        counts = [0] * connections
        for operation in "put", "get":
            os.sync()  # The dirty pages of earlier runs must not be written during this one.
            before = sum(os.times()[2:4])  # the CPU time of the children that have exited
            servers_before = cpu_seconds(pids)
            *counts, seconds = run(*load, operation, size, options.seconds, *counts).decode().split()
            cpu = sum(os.times()[2:4]) - before
            count = sum(map(int, counts))
            cost = 1000 * (cpu_seconds(pids) - servers_before) / (count * size / 2**20)
            yield f"{operation} {label}", count / float(seconds), cost, cpu / float(seconds)


def to_markdown(report):
    ratios, medians = report["result"], report["medians"]
    cases = list(next(iter(medians.values())))
    lines = [["System", *map(capitalise, cases), "CPU ms/MiB, large put; get"], ["---", *["---:"] * (len(cases) + 1)]]
    lines += [[SYSTEMS[name][0], *map(number, rates.values()),
               "; ".join(number(report["cpu_ms_per_mib"][name][case]) for case in cases[-2:])]
              for name, rates in medians.items()]
    lines += [["Secured kho-s3 over the best peer", *map(factor, ratios.values()), ""]] if ratios else []
    return ("".join(f"| {' | '.join(line)} |\n" for line in lines) +
            f"\nRates are in objects per second, and are the medians of {report['rounds']} rounds. The load generator\n"
            f"used at most {report['generator_cores']:.2f} cores. The machine had {report['machine']}.")


def main():
    parser = argparse.ArgumentParser(prog="bench/compare --s3", usage="see bench/compare --help", add_help=False)
    parser.add_argument("bin", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--only", type=selection(SYSTEMS), default=list(SYSTEMS))
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--against", type=os.path.abspath)
    options = parser.parse_args()
    if options.against:
        SYSTEMS["kho-other"] = ("the other build, secured", "kho-s3", lambda _: serve_secured_kho(options.against + "/bin"))
        options.only = [*options.only, "kho-other"]
    if options.rounds < 1 or options.seconds <= 0:
        parser.error("--rounds and --seconds must be above 0")
    for name in options.only:
        if not shutil.which(SYSTEMS[name][1]):
            raise RuntimeError(f"{SYSTEMS[name][1]} is not on PATH; run tests/lib/install-deps --compare-s3, or use --only")
    ignore_configuration()
    rates, costs, cores_max = {name: {} for name in options.only}, {name: {} for name in options.only}, 0
    for round_number in range(1, options.rounds + 1):
        for name in options.only:
            with SYSTEMS[name][2](options.bin) as (scheme, port, pids):
                for case, rate, cost, cores in measure(options, scheme, port, pids):
                    rates[name].setdefault(case, []).append(rate)
                    costs[name].setdefault(case, []).append(cost)
                    cores_max = max(cores_max, cores)
                    progress(f"round {round_number} of {options.rounds}  {case:10}  {name:11} "
                             f"{number(rate):>7} objects/s, {number(cost)} ms/MiB, generator {cores:.2f} cores")
    medians = {name: {case: statistics.median(rates[name][case]) for case in rates[name]} for name in rates}
    costs = {name: {case: statistics.median(costs[name][case]) for case in costs[name]} for name in costs}
    peers = [medians[name] for name in medians if not name.startswith("kho")]
    ours = medians.get("kho-secured", {})
    ratios = {case: rate / max(peer[case] for peer in peers) for case, rate in ours.items() if peers}
    with scratch_directory() as directory:
        report = {"machine": describe_machine(directory), "rounds": options.rounds, "rates": rates,
                  "medians": medians, "cpu_ms_per_mib": costs, "generator_cores": cores_max, "result": ratios}
    print(json.dumps(report, indent=1) if options.json else to_markdown(report))


run_main("compare", main)
