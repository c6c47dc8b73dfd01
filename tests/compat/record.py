#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-only
"""Records the fixtures of a release by running its programs.

usage: record.py SOURCE_TREE PROGRAM_DIRECTORY FIXTURE_DIRECTORY

Needs unshare, ip and strace, and reads FIXTURE_DIRECTORY/input/cluster.toml. Six nodes run in a
private network namespace: n3 is power-fenced, n4 is fabric-fenced, n5 remains a victim and n6 is
acknowledged by the operator. The cluster then crashes during a key rotation, and n1 starts alone
on its stored state.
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
]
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
            frame = json.loads(body)
            request = frame.get("request")
            # Group messages differ inside their payload; requests without arguments are strings.
            detail = request if isinstance(request, str) else None
            if isinstance(request, dict) and "group_send" in request:
                detail = request["group_send"]["payload"][:44]
            if len(body) < 4096:
                frames.setdefault((daemon, shape(frame), detail), f"{daemon} {body.decode()}")
            sink.sendall(prefix + body)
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


def start(node):
    home = WORK / node
    common = ["--node", node, "--config", "cluster.toml", "--state", "."]
    cmand = "cmand.proxy" if node == "n1" else "cmand.sock"
    started = []
    for daemon, options in ("cmand", ["--kernel", "off"]), ("fenced", ["--cmand", cmand]):
        path = home / f"{daemon}.sock"
        path.unlink(missing_ok=True)
        command = [daemon, *common, "--socket", path, *options]
        started.append(subprocess.Popen(command, cwd=home, stderr=open(home / "log", "a")))
        processes.append(started[-1])
        wait_for(path, path.exists)
    return started


def stop(victims):
    for process in victims:
        process.kill()
    for process in victims:
        process.wait()


def arguments(line):
    daemon = "cmand" if line.startswith("cman_tool") else "fenced"
    return [*line.split(), "--json", "--socket", f"{daemon}.proxy"]


def tool(line, check=True):
    done = subprocess.run(arguments(line), cwd=N1, stdout=subprocess.PIPE, check=check)
    output = json.loads(done.stdout or "null")
    return {"command": line, "status": done.returncode, "output": output}


def ask(line):
    return tool(line)["output"]


def lines(path, texts):
    path.write_text("".join(f"{text}\n" for text in texts))


def record(tree, out):
    config = (out / "input/cluster.toml").read_text()
    names = [f"n{number}" for number in range(1, 7)]
    for node in names:
        (WORK / node).mkdir()
        (WORK / node / "cluster.toml").write_text(config)
    tool("cman_tool keygen cluster.key")
    for node in names[1:]:
        shutil.copy(N1 / "cluster.key", WORK / node)
    for daemon in "cmand", "fenced":
        listener = socket.create_server(str(N1 / f"{daemon}.proxy"), family=socket.AF_UNIX)
        background(proxy, daemon, listener)
    background(capture, socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(0x800)))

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
    lines(out / "control.txt", list(frames.values()))

    # dlm_controld needs the kernel module. Use the bytes to which the release's tests hold it.
    wire = (tree / "dlm_controld/core/src/wire.rs").read_text()
    messages = re.findall(r'(?<![b(])r#"(.*?)"#', wire)
    lines(out / "dlm_controld.jsonl", [f'{{"version":1,"message":{m}}}' for m in messages])
    for name in "status", "ls", "plocks":
        shutil.copyfile(tree / f"tools/dlm_tool/fixtures/{name}.json", out / f"dlm-{name}.json")


def main():
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    if "RECORD_IN_NAMESPACE" not in os.environ:
        os.environ["RECORD_IN_NAMESPACE"] = "1"
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    tree, programs, out = (Path(argument).resolve() for argument in sys.argv[1:])
    os.environ["PATH"] = f"{programs}:{Path(__file__).resolve().parent}/agents:{os.environ['PATH']}"
    WORK.mkdir()
    try:
        record(tree, out)
    finally:
        stop(processes)
    shutil.rmtree(WORK)


main()
