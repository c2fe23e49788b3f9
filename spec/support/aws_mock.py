"""A mock of an S3 bucket, STS, a container agent and the instance metadata service, for the faults of real clouds.

Usage: aws_mock.py [CERTIFICATE KEY]. It listens on loopback, and prints its URL.
POST /control replaces the fields of `state` with those of its JSON body, and returns the state.
Each access key encodes its identity, so a request to the bucket shows how its credentials were obtained.
"""
import gzip, hashlib, json, re, socket, ssl, struct, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

SECRET = "secret"
TOKEN = "to+ken/" * 300
state = {
    "objects": {},  # By key: `text`, and optionally `gzip`, `quirk`, and `after`, the offset at which the quirk starts.
    "faults": {},  # By path: the statuses of the next responses. 0 resets the connection.
    "listing": "",  # If not empty, the body of every listing.
    "expired": 0,  # The bucket rejects credentials whose serial number is at most this value.
    "issued": 0,
    "seen": [],  # The requests to the bucket, as [endpoint, access key, region, has a token].
}


def error(code):
    return f"<Error><Code>{code}</Code><Message>{'explanation ' * 10}</Message></Error>"


def stored(item):
    data = item["text"].encode()
    return gzip.compress(data, compresslevel=0, mtime=0) if item.get("gzip") else data


def etag(item):
    return '"%s"' % hashlib.md5(stored(item)).hexdigest()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def reply(self, status, body, headers=()):
        body = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        for name, value in (("Content-Length", len(body)), *headers):
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def signer(self):
        return re.search(r"Credential=([^/]+)/\d+/([^/]+)/", self.headers["Authorization"]).groups()

    def issue(self, identity):
        state["issued"] += 1
        return {"AccessKeyId": identity, "SecretAccessKey": SECRET, "Token": f"{state['issued']}:{TOKEN}",
                "Expiration": "2099-01-01T00:00:00Z"}

    def has_valid_signature(self, body):
        key, region = self.signer()
        names, signature = re.search(r"SignedHeaders=([^,]+), ?Signature=(\w+)", self.headers["Authorization"]).groups()
        request = AWSRequest("POST", "http://" + self.headers["Host"] + self.path,
                             {name: self.headers[name] for name in names.split(";")}, body)
        request.context["timestamp"] = self.headers["X-Amz-Date"]
        auth = SigV4Auth(Credentials(key, SECRET), "sts", region)
        return signature == auth.signature(auth.string_to_sign(request, auth.canonical_request(request)), request)

    def sts(self, endpoint, body):
        form = dict(parse_qsl(body.decode()))
        action, session = form["Action"], form["RoleSessionName"]
        if action == "AssumeRole" and not self.has_valid_signature(body) or "denied" in form["RoleArn"]:
            return self.reply(403, f"<ErrorResponse>{error('AccessDenied')}</ErrorResponse>")
        caller = form.get("WebIdentityToken") or self.signer()[0] + "+" * ("X-Amz-Security-Token" in self.headers)
        details = [endpoint, form.get("ExternalId"), form.get("DurationSeconds"), session == "named" and session]
        keys = self.issue(".".join([caller, form["RoleArn"].split("/")[-1], *filter(None, details)]))
        fields = "".join(f"<{name}>{value}</{name}>" for name, value in keys.items()).replace("Token>", "SessionToken>")
        self.reply(200, f"<{action}Response><{action}Result><Credentials>{fields}</Credentials></{action}Result>"
                        f"</{action}Response>")

    def instance(self, path):
        if path == "/latest/api/token" and self.command == "PUT":
            return self.reply(200, "session")
        if self.headers["X-aws-ec2-metadata-token"] != "session":
            return self.reply(401, "")
        self.reply(200, json.dumps(self.issue("instance")) if path.endswith("/role") else "role")

    def listing(self, prefix):
        items = "".join(f"<Contents><Key>{key}</Key><LastModified>2026-01-01T00:00:00Z</LastModified>"
                        f"<ETag>{etag(item)}</ETag><Size>{len(stored(item))}</Size></Contents>"
                        for key, item in sorted(state["objects"].items()) if key.startswith(prefix))
        self.reply(200, state["listing"]
                   or f"<ListBucketResult><IsTruncated>false</IsTruncated>{items}</ListBucketResult>")

    def download(self, key):
        item = state["objects"].get(key, {"quirk": "deleted"})
        first, last = map(int, re.findall(r"\d+", self.headers.get("Range", "0-0")))
        quirk = item.get("quirk", "") if first >= item.get("after", 0) else ""
        if quirk in ("deleted", "deleted without-error-code"):
            if first == 0:  # Otherwise a request for an earlier range may still arrive.
                state["objects"].pop(key, None)
            return self.reply(404, error("NoSuchKey") if quirk == "deleted" else "")
        if quirk == "proxy":
            return self.reply(200, item["page"])
        if quirk == "archived":
            return self.reply(403, error("InvalidObjectState"))
        if "overwritten" in quirk:
            item = {"text": item["text"].replace("1", "7"), "gzip": item.get("gzip")}
            if first == 0:
                state["objects"][key] = item
        data, tag = stored(item), etag(item)
        is_decoded = "decoded" in quirk or quirk == "transcoded" and self.headers["Accept-Encoding"] != "gzip"
        if is_decoded:
            data = item["text"].encode()
        if is_decoded or quirk == "other-etag":
            tag = "W/" + tag
        if self.headers.get("If-Match", tag) != tag and "unconditional" not in quirk and quirk != "transcoded":
            return self.reply(412, error("PreconditionFailed"))
        if "Range" not in self.headers or "unranged" in quirk or is_decoded and quirk == "transcoded":
            return self.reply(200, data, [("ETag", tag)])
        last = min(last, len(data) - 1)
        if quirk == "first-range":  # A cache whose key lacks the range serves the first one again.
            first, last = 0, last - first
        self.reply(206, data[first:last + 1], [("ETag", tag), ("Content-Range", f"bytes {first}-{last}/{len(data)}")])

    def bucket(self, url):
        token = self.headers["X-Amz-Security-Token"]
        state["seen"].append([self.headers["Host"], *self.signer(), token is not None])
        if token and token.endswith(TOKEN) and int(token.split(":")[0]) <= state["expired"]:
            return self.reply(400, error("ExpiredToken"))
        if url.path.rstrip("/") == "/b":
            return self.listing(dict(parse_qsl(url.query)).get("prefix", ""))
        self.download(url.path[len("/b/"):])

    def serve(self):
        url, body = urlsplit(self.path), self.rfile.read(int(self.headers.get("Content-Length", 0)))
        faults = state["faults"].get(url.path)
        if faults:
            status = faults.pop(0)
            if status != 0:
                return self.reply(status, "<html>%s</html>" % ("busy " * 20000))
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.close_connection = True
        elif url.path == "/control":
            state.update(json.loads(body))
            self.reply(200, json.dumps({**state, "objects": None}))
        elif url.path == "/agent":
            self.reply(200, json.dumps(self.issue("container-" + self.headers.get("Authorization", "open"))))
        elif url.path.startswith("/latest/"):
            self.instance(url.path)
        elif self.command == "POST":
            self.sts(url.path.strip("/"), body)
        else:
            self.bucket(url)

    do_GET = do_PUT = do_POST = serve


def start(certificate=None, key=None):
    """Serves on a thread, and returns the URL."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler, bind_and_activate=False)
    server.request_queue_size = 64
    server.server_bind()
    server.server_activate()
    server.handle_error = lambda *_: None  # Clients close their connections in the middle of responses.
    if certificate:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, key)
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"{'https://localhost' if certificate else 'http://127.0.0.1'}:{server.server_port}"


if __name__ == "__main__":
    print(start(*sys.argv[1:]), flush=True)
    threading.Event().wait()
