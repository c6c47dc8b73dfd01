#!/usr/bin/env python3
# SPDX-License-Identifier: GPL-2.0-only
"""Records the fixtures of a release by running its programs.

usage: record.py SOURCE_TREE PROGRAM_DIRECTORY FIXTURE_DIRECTORY

Needs unshare, ip and strace. Everything runs in private network and PID namespaces.

The six nodes of FIXTURE_DIRECTORY/input/cluster.toml: n3 is power-fenced, n4 is fabric-fenced, n5
remains a victim and n6 is acknowledged by the operator. The cluster then crashes during a key
rotation, and n1 starts alone on its stored state.

The two nodes of input/pair.toml, recorded in pair/: they get a witness and a poison-pill disk, and
rotate their key. n2 then dies, the witness chooses n1, and n1 fences n2 with a pill. Transactions
on n1 are interrupted in each state that a log can hold.

The functions record_* describe the smaller recordings.
"""

import json
import os
import re
import select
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
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
# Run on the restarted n1. The tests repeat them on the same stored state.
COMMANDS = [
    "cman_tool status", "cman_tool nodes", "cman_tool links", "cman_tool version",
    "cman_tool dump", "cman_tool quorum what-if",
    "cman_tool config check cluster.toml --node n1", "cman_tool config diff cluster.toml",
    "cman_tool config check missing.toml", "cman_tool nodes -n n9", "cman_tool nonsense",
    "fence_tool ls -n", "fence_tool history", "fence_tool plan n4", "fence_tool why n1",
    "fence_tool why n4", "fence_tool why n5", "fence_tool test n2", "fence_tool dump",
    "fence_tool metadata fence_power", "fence_tool nonsense",
    "cman_tool health", "cman_tool health --ignore NOTHING", "cman_tool events",
    "cman_tool timeline",
    "cman_tool groups", "cman_tool maintenance begin --for 60s", "cman_tool maintenance end",
    "cman_tool maintenance begin --for 16m",
    "fence_tool storage status",
    "cman_tool init beta a=192.0.2.1 b=192.0.2.2 --agent fence_power --each plug=a,b --output beta",
    "cman_tool node list",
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


def start(node, has_fenced=True):
    home = WORK / node
    common = ["--node", node, "--config", "cluster.toml", "--state", "."]
    cmand = "cmand.proxy" if node == "n1" else "cmand.sock"
    daemons = [("cmand", [*common, "--kernel", "off"])]
    if has_fenced:
        daemons.append(("fenced", [*common, "--cmand", cmand]))
    if (home / "watchdog").exists():
        daemons.insert(0, ("fenced-watchdog", ["--simulate"]))
    started = []
    for daemon, options in daemons:
        path = home / f"{daemon}.sock"
        path.unlink(missing_ok=True)
        started.append(spawn(["on-machine", node, daemon, "--socket", path, *options], home))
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


def keep(out, *names):
    """Copies files of n1."""
    out.mkdir(exist_ok=True)
    for name in names:
        shutil.copyfile(N1 / name, out / Path(name).name)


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
    tool("cman_tool maintenance begin --for 60s n2")  # For its packets and frames.
    tool("cman_tool maintenance end")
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
    keep(out, "cluster.toml", "cluster.key", "cluster.key.next", "cmand.view", "fenced.state")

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
    first_boot = (n2 / "boot_id").read_text()
    (n2 / "boot_id").unlink()  # A reboot.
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
    keep(out, "cluster.toml", "cluster.key", "cmand.view", "fenced.state")
    lines(out / "boots.txt", [boot.strip() for boot in (first_boot, (n2 / "boot_id").read_text())])
    for name in "witness", "log-a", "log-b", "log-c":
        shutil.copytree(N1 / name, out / name)
    # The tests restore the zeros at the end.
    (out / "pills").write_bytes(pills.read_bytes().rstrip(b"\0"))


def interrupt_transactions():
    """Leaves three records in the log of a, and one in that of b. A payload names a's state.

    c loses its log, so its new one marks the transaction that is in doubt.
    """
    os.environ["CONCLAVE_RUNTIME_DIR"] = "."
    first = len(processes)

    def start_groupd(count):
        spawn("groupd --cmand cmand.sock --fenced none --buffers .".split(), N1)
        ready = "group services: starting"
        wait_for("groupd", lambda: (N1 / "log").read_text().count(ready) == count)

    def prints(program, text):
        if not any(line.startswith(text) for line in program.stdout):
            sys.exit(f"no {text!r}; see the logs in {WORK}")

    def join(name, *begin, log="log"):
        program = spawn(["transaction", "bank", name, f"{log}-{name}", *begin], N1, **PIPES)
        prints(program, "joined")
        return program

    def votes(program):
        print("yes", file=program.stdin)
        prints(program, "voted")

    start_groupd(1)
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

    processes[first].terminate()
    processes[first].wait()
    stop(processes[first:])
    shutil.rmtree(N1 / "log-c")
    shutil.copytree(N1 / "log-a", N1 / "copy-a")
    start_groupd(2)
    join("a", log="copy")
    join("c")
    wait_for("the mark of a lost record", lambda: any(N1.glob("log-c/*.lost")))


def record_half(config, out):
    """Two of four nodes die, so the others store the mark of their half."""
    names = ["n1", "n2", "n3", "n4"]
    install(names, config)
    packets.clear()
    daemons = [start(node, has_fenced=False)[0] for node in names]
    wait_for("four members", lambda: ask("cman_tool status")["members"] == 4)
    tool("cman_tool wait -q -t 60")
    stop(daemons[2:])
    wait_for("the mark", lambda: len((N1 / "cmand.view").read_text().split()) == 3)
    time.sleep(2)  # For heartbeats with the mark.
    stop(processes)
    keep(out, "cluster.toml", "cluster.key", "cmand.view")
    lines(out / "packets.txt", list(packets.values()))


def record_corosync(inputs, out):
    """A node reloads an edited corosync.conf, retires its key, and prepares to start on an edit."""
    install(["n1"], (inputs / "corosync.toml").read_text())
    start("n1", has_fenced=False)
    tool("cman_tool wait -q -t 60")
    shutil.copy(N1 / "cluster.key", N1 / "retired.key")
    conf = "etc/corosync/corosync.conf"
    shutil.copy(inputs / "corosync.conf", N1 / conf)
    tool(f"cman_tool corosync sync {conf}")
    (N1 / conf).write_text((N1 / conf).read_text().replace("token: 3000", "token: 4000"))
    tool(f"cman_tool corosync reload {conf}")
    tool("cman_tool key rotate --timeout 60")
    tool(f"cman_tool corosync sync {conf}")
    stop(processes)
    keep(out, "cluster.toml", "cluster.key", "cmand.view", "retired.key")
    keep(out, conf, "etc/corosync/authkey", "etc/corosync/.conclave-applied")

    (N1 / "etc/cluster").mkdir()
    shutil.copy(N1 / "cluster.toml", N1 / "etc/cluster")
    (N1 / conf).write_text((N1 / conf).read_text().replace("token: 4000", "token: 6000"))
    subprocess.run("on-machine n1 cman_tool corosync prepare".split(), check=True)
    shutil.copyfile(N1 / "etc/cluster/cluster.toml", out / "prepared.toml")


def record_ssh(out):
    """Creates, grows, drills and shrinks a cluster. Keeps one request and reply of each structure."""
    (WORK / "ssh").mkdir()
    for number in 1, 2, 3:
        shutil.rmtree(WORK / f"n{number}")
        (WORK / f"n{number}").mkdir()
        subprocess.run(f"ip address add 192.0.2.{number}/24 dev lo".split(), check=True)
    (N1 / "pills").write_bytes(bytes(4 << 20))
    (N1 / "other").write_text("This is no pill disk.\n")
    init = "init alpha n1=192.0.2.1 n2=192.0.2.2 --agent fence_reset --each plug=n1,n2"
    (N1 / "secrets").write_text("ip=pdu.example\n")
    (N1 / "secrets").chmod(0o600)
    for status, line in [
        (1, f"{init} --watchdog=missing --disk /proc/self/cwd/other"),
        (1, f"{init} --watchdog=missing --disk /proc/self/cwd/pills"),
        (0, f"{init} --detection-ms 3000 --secrets secrets"),
        (0, "node add n3=192.0.2.3 --each plug=n3"),
        (0, "restart n3"),
        (0, "config secrets secrets"),
        (0, "drill --yes n3"),
        (0, "node remove n3"),
        (0, "node remove n2"),
        (0, "stop"),
    ]:
        command = ["on-machine", "n1", "cman_tool", *line.split()]
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode != status:
            sys.exit(f"{line}: status {done.returncode}\n{done.stdout}{done.stderr}")
        if line.startswith("drill"):
            (out / "drill").mkdir()
            shutil.copyfile(WORK / "n3/etc/cluster/cluster.toml", out / "drill/cluster.toml")
            shutil.copyfile(WORK / "n3/lib/cluster/drill.json", out / "drill/drill.json")
            shutil.copyfile(WORK / "fenced.off", out / "drill/fenced.off")
    calls = {}
    for path in sorted(WORK.glob("ssh/*.request")):
        request, reply = path.read_text().strip(), path.with_suffix(".reply").read_text().strip()
        if not request:
            continue  # cman_tool has only tested the login.
        shapes = [shape(json.loads(text)) for text in (request, reply.split(" ", 1)[1])]
        calls.setdefault((request.split(":")[0], *shapes), f"{request}\n{reply}")
    lines(out / "ssh.txt", calls.values())


def relay_packets(listener, path, transcript):
    """Notes `CONNECTION > HEX` for a client's packet, `<` for the server's, and `-` for a close."""
    ends, count = {}, 0
    while True:
        source = select.select([*ends, listener], [], [])[0][0]
        if source is listener:
            client, server = listener.accept()[0], socket.socket(socket.AF_UNIX, listener.type)
            server.connect(str(path))
            count += 1
            ends |= {client: (server, f"{count} >"), server: (client, f"{count} <")}
            continue
        (sink, label), packet = ends[source], source.recv(4096)
        transcript.append(f"{label} {packet.hex() or '-'}")
        if packet:
            sink.send(packet)
            continue
        for end in source, sink:
            del ends[end]
            end.close()


def record_stand_in(out):
    """Two programs contend for a lock on conclave-local, which is then asked for each fault."""
    home, transcript = WORK / "local", []
    home.mkdir()
    script = "echo $CONCLAVE_LOCAL; cat"
    server = spawn(["conclave-local", "run", "sh", "-c", script], home, **PIPES)
    directory = Path(server.stdout.readline().strip())
    real = (directory / "dlm.sock").rename(directory / "real.sock")
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(str(directory / "dlm.sock"))
    listener.listen()
    background(relay_packets, listener, real, transcript)
    env = {**os.environ, "CONCLAVE_LOCAL": str(directory)}
    consoles = {}
    for name, line, answer in [
        ("a", "lock x EX+", "granted"),
        ("a", "set x hello", "done"),
        ("b", "try x PR", "error: in use"),
        ("b", "request x PR+", "done"),
        ("a", "contended x", "ProtectedRead"),
        ("a", "convert x PR", "done"),
        ("b", "wait x", "granted"),
        ("b", "convert x EX 500", "error"),
        ("a", "unlock x", "done"),
    ]:
        # If both started at once, the order of their first packets could not be replayed.
        if name not in consoles:
            consoles[name] = spawn(["console", "apps"], home, env=env, **PIPES)
        program = consoles[name]
        print(line, file=program.stdin)
        if answer not in (found := program.stdout.readline()):
            sys.exit(f"{line}: {found}")
    # For the stand-in, all connections belong to this process.
    for line in f"fail {os.getpid()}", "lose-quorum", "restore-quorum":
        subprocess.run(["conclave-local", *line.split()], env=env, check=True)
    lines(out / "stand-in.txt", list(transcript))
    server.communicate()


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
    if "RECORD_WORK" not in os.environ:
        os.environ["RECORD_WORK"] = str(WORK)
        unshare = "unshare --map-root-user --net --pid --kill-child --mount-proc".split()
        os.execvp("unshare", [*unshare, sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    tree, programs, out = (Path(argument).resolve() for argument in sys.argv[1:])
    here = Path(__file__).resolve().parent
    helpers = f"{here}/agents:{here}/machine"
    os.environ["PATH"] = f"{programs}:{programs}/examples:{helpers}:{os.environ['PATH']}"
    WORK.mkdir()
    background(capture, socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(0x800)))
    try:
        record_six_nodes(out)
        record_pair((out / "input/pair.toml").read_text(), out / "pair")
        record_half((out / "input/half.toml").read_text(), out / "half")
        record_corosync(out / "input", out / "corosync")
        lines(out / "control.txt", list(frames.values()))
        record_ssh(out)
        record_stand_in(out)
        record_golden_data(tree, out)
    finally:
        stop(processes)
    shutil.rmtree(WORK)


main()
