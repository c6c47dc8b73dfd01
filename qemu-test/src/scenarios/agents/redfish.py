# SPDX-License-Identifier: GPL-2.0-only
"""A Redfish controller with one system, whose power is /lab/outlet."""

import json
import ssl
import subprocess
from http.server import BaseHTTPRequestHandler, HTTPServer

SYSTEMS = "/redfish/v1/Systems"
SYSTEM = f"{SYSTEMS}/1"


def outlet(command: str) -> str:
    return subprocess.check_output(["/lab/outlet", command], text=True).strip()


class Controller(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        resource: dict[str, object]
        if self.path == SYSTEM:
            reset = {"target": f"{SYSTEM}/Actions/ComputerSystem.Reset"}
            resource = {
                "PowerState": outlet("get").capitalize(),
                "Actions": {"#ComputerSystem.Reset": reset},
            }
        elif self.path == SYSTEMS:
            resource = {"Members": [{"@odata.id": SYSTEM}]}
        else:
            resource = {"Systems": {"@odata.id": SYSTEMS}}
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(resource).encode())

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        outlet({"ForceOff": "off", "On": "on"}[request["ResetType"]])
        self.send_response(204)
        self.end_headers()


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/lab/redfish.pem")
server = HTTPServer(("127.0.0.1", 443), Controller)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
