"""A mutating webhook that annotates every object. Its arguments are its address, its port and a PEM file."""

import base64
import json
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Annotate(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        uid = review.pop("request")["uid"]
        patch = json.dumps([{"op": "add", "path": "/metadata/annotations/overcommit", "value": uid}])
        encoded = base64.b64encode(patch.encode()).decode()
        review["response"] = {"uid": uid, "allowed": True, "patchType": "JSONPatch", "patch": encoded}
        body = json.dumps(review).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(sys.argv[3])
server = ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Annotate)
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
