#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-only
"""Records the fixtures of a release by running its programs.

usage: record.py SOURCE_TREE PROGRAM_DIRECTORY FIXTURE_DIRECTORY

Needs unshare, ip and strace. Two clusters run in a private network namespace.

The six nodes of FIXTURE_DIRECTORY/input/cluster.toml: n3 is power-fenced, n4 is fabric-fenced, n5
remains a victim and n6 is acknowledged by the operator. The cluster then crashes during a key
rotation, and n1 starts alone on its stored state.

The two nodes of input/pair.toml, recorded in pair/: they get a witness and a poison-pill disk, and
rotate their key. n2 then dies, the witness chooses n1, and n1 fences n2 with a pill. Transactions
on n1 are interrupted in each state that a log can hold.
"""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

WORK = Path("/tmp/conclave-record")
N1 = WORK / "n1"
PORT = 15406
# Run on the restarted n1. The tests repeat them on the same stored state.
COMMANDS = [
    "cman_tool status", "cman_tool nodes", "cman_tool links", "cman_tool version",
    "cman_tool dump", "cman_tool quorum what-if", "cman_tool quorum --what-if",
    "cman_tool config check cluster.toml --node n1", "cman_tool config diff cluster.toml",
    "cman_tool config check missing.toml", "cman_tool nodes -n n9", "cman_tool nonsense",
    "fence_tool ls -n", "fence_tool history", "fence_tool plan n4", "fence_tool why n1",
    "fence_tool why n4", "fence_tool why n5", "fence_tool test n2", "fence_tool dump",
    "fence_tool metadata fence_power", "fence_tool nonsense",
    "cman_tool health", "cman_tool health --ignore NOTHING", "cman_tool events",
    "cman_tool timeline",
]
# Run on the stored files of the pair, without daemons.
PAIR_COMMANDS = ["witnessd list --state witness", "fence_tool disk list pills"]
processes, frames, packets = [], {}, {}


def wait_for(what, condition):
    deadline = time.monotonic() + 60
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timeout: {what}; see the logs in {WORK}")
        time.sleep(0.05)


def background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def shape(value):
    """The structure of a JSON value. One frame of each structure is recorded."""
    if isinstance(value, dict):
        return tuple((key, shape(field)) for key, field in value.items())
    if isinstance(value, list):
        return frozenset(map(shape, value))
    return type(value)


def relay(daemon, source, sink):
    stream = source.makefile("rb")
    try:
        while prefix := stream.read(4):
            body = stream.read(int.from_bytes(prefix, "little"))
            sink.sendall(prefix + body)
            if body[0] == 0:
                continue  # A binary frame.
            frame = json.loads(body)
            request = frame.get("request")
            # Group messages differ inside their payload; requests without arguments are strings.
            detail = request if isinstance(request, str) else None
            if isinstance(request, dict) and "group_send" in request:
                detail = request["group_send"]["payload"][:44]
            if len(body) < 4096:
                frames.setdefault((daemon, shape(frame), detail), f"{daemon} {body.decode()}")
        sink.shutdown(socket.SHUT_WR)
    except OSError:
        pass  # One end was killed.


def proxy(daemon, listener):
    while True:
        client, server = listener.accept()[0], socket.socket(socket.AF_UNIX)
        if server.connect_ex(str(N1 / f"{daemon}.sock")):
            client.close()
            continue
        background(relay, daemon, client, server)
        background(relay, daemon, server, client)


def capture(tap):
    """Keeps the first UDP payload of each length on each link; of long ones, fewer."""
    while True:
        packet = tap.recv(65536)
        if packet[9] == socket.IPPROTO_UDP and packet[22:24] == PORT.to_bytes(2, "big"):
            link = packet[19] // 10
            length = len(packet) if len(packet) < 400 else len(packet) // 200 * 200
            packets.setdefault((link, length), f"{link} {packet[28:].hex()}")


def spawn(command, home, **options):
    processes.append(subprocess.Popen(command, cwd=home, stderr=open(home / "log", "a"), **options))
    return processes[-1]


def start(node):
    home = WORK / node
    common = ["--node", node, "--config", "cluster.toml", "--state", "."]
    cmand = "cmand.proxy" if node == "n1" else "cmand.sock"
    daemons = [("cmand", [*common, "--kernel", "off"]), ("fenced", [*common, "--cmand", cmand])]
    if (home / "watchdog").exists():
        daemons.insert(0, ("fenced-watchdog", ["--simulate"]))
    started = []
    for daemon, options in daemons:
        path = home / f"{daemon}.sock"
        path.unlink(missing_ok=True)
        started.append(spawn([daemon, "--socket", path, *options], home))
        wait_for(path, path.exists)
    return started


def stop(victims):
    for process in victims:
        process.kill()
    for process in victims:
        process.wait()


def arguments(line):
    if line.startswith("witnessd"):
        return [*line.split(), "--json"]
    daemon = "cmand" if line.startswith("cman_tool") else "fenced"
    return [*line.split(), "--json", "--socket", f"{daemon}.proxy"]


def tool(line, check=True, **options):
    done = subprocess.run(arguments(line), cwd=N1, stdout=subprocess.PIPE, check=check, **options)
    if line == "cman_tool events":
        output = [json.loads(event) for event in done.stdout.splitlines()]
    else:
        output = json.loads(done.stdout or "null")
    return {"command": line, "status": done.returncode, "output": output}


def ask(line):
    return tool(line)["output"]


def lines(path, texts):
    path.write_text("".join(f"{text}\n" for text in texts))


def install(names, config):
    """Gives each node a new directory with the configuration and a common key."""
    for node in names:
        shutil.rmtree(WORK / node, ignore_errors=True)
        (WORK / node).mkdir()
        (WORK / node / "cluster.toml").write_text(config)
    tool("cman_tool keygen cluster.key")
    for node in names[1:]:
        shutil.copy(N1 / "cluster.key", WORK / node)
    for daemon in "cmand", "fenced":
        listener = socket.create_server(str(N1 / f"{daemon}.proxy"), family=socket.AF_UNIX)
        background(proxy, daemon, listener)


def record_six_nodes(out):
    names = [f"n{number}" for number in range(1, 7)]
    install(names, (out / "input/cluster.toml").read_text())
    nodes = {node: start(node) for node in names}
    wait_for("six members", lambda: len(ask("fence_tool ls")["members"]) == 6)
    tool("cman_tool votes -v 10")  # Makes cmand write cluster.toml.
    for node in names[2:]:
        stop(nodes[node])
    wait_for("two fenced nodes", lambda: len(ask("fence_tool history")) == 2)
    wait_for("two victims", lambda: ask("fence_tool ls")["victim_count"] == 2)
    tool("fence_tool ack n6 --yes")
    wait_for("the stored state", lambda: "override" in (N1 / "fenced.state").read_text())
    lines(out / "packets.txt", list(packets.values()))
    tool("cman_tool timeline")  # For its frames.

    # With a stalled disk n2 does not vote, so the rotation stays open.
    stall = f"strace -f -o /dev/null -e inject=fsync:delay_enter=60s -p {nodes['n2'][0].pid}"
    processes.append(subprocess.Popen(stall.split(), stderr=subprocess.PIPE))
    if b"attached" not in (line := processes[-1].stderr.readline()):
        sys.exit(line.decode())
    processes.append(subprocess.Popen(arguments("cman_tool key rotate"), cwd=N1))
    wait_for("the next key", (N1 / "cluster.key.next").exists)
    stop(processes)  # n1 comes first, so it does not see the others fail.
    for name in "cluster.toml", "cluster.key", "cluster.key.next", "cmand.view", "fenced.state":
        shutil.copyfile(N1 / name, out / name)

    start("n1")
    tool("cman_tool wait -q -t 60")
    wait_for("the stored history", lambda: len(ask("fence_tool history")) == 3)
    lines(out / "commands.jsonl", [json.dumps(tool(line, check=False)) for line in COMMANDS])
    stop(processes)


def record_pair(config, out):
    install(["n1", "n2"], "")
    pills, n2 = N1 / "pills", WORK / "n2"
    pills.write_bytes(bytes(4 << 20))
    (n2 / "pills").symlink_to(pills)
    uuid = ask("fence_tool disk create pills n1 n2 --msgwait 40")["uuid"]
    (N1 / "cluster.toml").write_text(config.replace("UUID", uuid))
    witnessd = ["witnessd", "--state", "witness"]
    token = subprocess.check_output([*witnessd, "enrol", "alpha"], cwd=N1)
    spawn([*witnessd, "serve", "--listen", "127.0.0.250:15416"], N1)
    wait_for("witnessd", lambda: "listening" in (N1 / "log").read_text())
    tool("cman_tool witness add 127.0.0.250 --port 15416 --file cluster.toml", input=token)
    shutil.copy(N1 / "cluster.toml", n2)
    for home in N1, n2:
        (home / "watchdog").touch()

    def has_both():
        return len(ask("fence_tool ls")["members"]) == 2 and ask("cman_tool status")["quorate"]

    start("n1")
    daemons = start("n2")
    wait_for("two members", has_both)
    tool("cman_tool key rotate --timeout 60")
    for daemon in reversed(daemons):
        daemon.terminate()
        daemon.wait()
    packets.clear()  # Those of the old key.
    daemons = start("n2")
    wait_for("two members", has_both)
    stop(daemons)
    wait_for("the pill", lambda: "poison-pill" in json.dumps(ask("fence_tool history")))
    tool("cman_tool status")  # For its frames.
    interrupt_transactions()
    stop(processes)

    out.mkdir()
    lines(out / "packets.txt", list(packets.values()))
    lines(out / "commands.jsonl", [json.dumps(tool(line)) for line in PAIR_COMMANDS])
    for name in "cluster.toml", "cluster.key", "cmand.view", "fenced.state":
        shutil.copyfile(N1 / name, out / name)
    for name in "witness", "log-a", "log-b":
        shutil.copytree(N1 / name, out / name)
    # The tests restore the zeros at the end.
    (out / "pills").write_bytes(pills.read_bytes().rstrip(b"\0"))


def interrupt_transactions():
    """Leaves three records in the log of a, and one in that of b. A payload names a's state."""
    os.environ["CONCLAVE_RUNTIME_DIR"] = "."
    spawn("groupd --cmand cmand.sock --fenced none --buffers .".split(), N1)
    wait_for("groupd", lambda: "group services: starting" in (N1 / "log").read_text())

    def prints(program, text):
        if not any(line.startswith(text) for line in program.stdout):
            sys.exit(f"no {text!r}; see the logs in {WORK}")

    def join(name, *begin):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
        program = spawn(["transaction", "bank", name, f"log-{name}", *begin], N1, **pipes)
        prints(program, "joined")
        return program

    def votes(program):
        print("yes", file=program.stdin)
        prints(program, "voted")

    a, b = join("a"), join("b", "finished", "a")
    votes(b)
    stop([b])
    votes(a)
    join("c", "in doubt", "a")
    votes(a)
    d = join("d", "committed", "a")
    votes(a)
    a.stdout.close()  # It logs the outcome, and dies when it prints it.
    votes(d)
    a.wait()


def record_golden_data(tree, out):
    """dlm_controld needs the kernel module. Use the bytes to which the release's tests hold it."""
    wire = (tree / "dlm_controld/core/src/wire.rs").read_text()
    messages = re.findall(r'(?<![b(])r#"(.*?)"#', wire)
    lines(out / "dlm_controld.jsonl", [f'{{"version":1,"message":{m}}}' for m in messages])
    for name in "status", "ls", "plocks", "blockers":
        shutil.copyfile(tree / f"tools/dlm_tool/fixtures/{name}.json", out / f"dlm-{name}.json")


def main():
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    if "RECORD_IN_NAMESPACE" not in os.environ:
        os.environ["RECORD_IN_NAMESPACE"] = "1"
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    tree, programs, out = (Path(argument).resolve() for argument in sys.argv[1:])
    agents = Path(__file__).resolve().parent / "agents"
    os.environ["PATH"] = f"{programs}:{programs}/examples:{agents}:{os.environ['PATH']}"
    WORK.mkdir()
    background(capture, socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(0x800)))
    try:
        record_six_nodes(out)
        record_pair((out / "input/pair.toml").read_text(), out / "pair")
        lines(out / "control.txt", list(frames.values()))
        record_golden_data(tree, out)
    finally:
        stop(processes)
    shutil.rmtree(WORK)


main()
