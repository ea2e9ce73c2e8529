"""Certificates and roles."""

import re
import shutil
import socket
import ssl
from http.client import HTTPSConnection
from pathlib import Path

import certificates
from cluster import Case, Writer, cli, credentials, eventually, run, start
from cryptography.hazmat.primitives.asymmetric import ec, rsa


def connect(address):
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), timeout=20)


class Tls(Case):
    def test_a_plain_cluster_changes_to_tls_node_by_node(self):
        cli("tls", "init")
        nodes = start(self.cluster())
        writer = Writer([node.http for node in nodes], "shop")
        for mode in "optional", "required":
            for node in nodes:
                # The other two nodes, whatever their modes, are the majority.
                node.kill()
                writer.await_progress()
                node.start(tls_mode=mode, http_tls="false", tls_dir=Path(f"tls/node-{node.id}").resolve())
                node.await_ready()
        self.assertEqual(writer.finish(), nodes[0].query("get"))
        self.assertIn("CX190", nodes[0].tell("get", nodes[1].peer, "plain"))

    def test_only_the_certificate_of_a_node_speaks_for_it(self):
        cli("tls", "init")
        cli("tls", "init", "other")
        first, second, _ = self.cluster()
        # A real greeting of node 2, to send again with other certificates.
        with socket.create_server(("127.0.0.1", int(first.peer.split(":")[1]))) as port:
            second.start()
            with port.accept()[0] as call:
                greeting = call.recv(4096)
        second.kill()
        first.secure()
        first.start()
        eventually(lambda: first.request("/livez"))

        def greet(context):
            with context.wrap_socket(connect(first.peer), server_hostname="node-1") as stream:
                stream.sendall(greeting)
                return stream.recv(4096)

        issuer = certificates.authority_in("tls")
        certificates.store("expired", certificates.make("n", issuer, ["node-2"], seconds=-60))
        certificates.store("both", certificates.make("n", issuer, ["node-2", "node-3"]))
        self.assertIn(b"Accepted", greet(credentials("tls/node-2")))
        for holder in "tls/node-3", "tls/admin", "both":
            self.assertIn(b"does not name n2", greet(credentials(holder)))
        outdated = credentials("tls/node-2")
        outdated.maximum_version = ssl.TLSVersion.TLSv1_2
        for context in outdated, *map(credentials, ["other/node-2", "expired", None]):
            self.assertRaises(OSError, greet, context)

        # The end of an authority closes the connections that it has vouched for.
        old = credentials("tls/node-2")
        with connect(first.peer) as silent, old.wrap_socket(connect(first.peer), server_hostname="node-1") as link:
            link.sendall(greeting)
            self.assertIn(b"Accepted", link.recv(4096))
            cli("tls", "new-ca", "tls")
            self.assertIn("tls renew", cli("tls", "drop-old-ca", "tls", code=2))
            cli("tls", "renew", "tls")
            cli("tls", "drop-old-ca", "tls")
            self.assertEqual((link.recv(1), silent.recv(1)), (b"", b""))
        old.load_verify_locations("tls/ca.crt")
        self.assertRaises(OSError, greet, old)

        # A node also checks the peer that it calls.
        for holder, reason in ("tls/node-3", "ERROR.*does not name n2"), ("other/node-2", "reached.*UnknownIssuer"):
            server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            server.load_cert_chain(f"{holder}/tls.crt", f"{holder}/tls.key")
            port = socket.create_server(("127.0.0.1", int(second.peer.split(":")[1])))
            with server.wrap_socket(port, server_side=True) as port:
                eventually(lambda: re.search(reason, first.log()) or port.accept()[0].close())

    def test_each_caller_has_its_role(self):
        cli("tls", "init")
        for role in "read", "write":
            cli("tls", "client", "tls", role, "--role", role)
        cli("tls", "token", "tls", "script", "--role", "write")
        (node,) = self.cluster(1)
        node.secure()
        start([node])
        token = {"Authorization": "Bearer " + Path("tls/script.token").read_text()}
        anonymous, reader, writer = map(credentials, [None, "tls/read", "tls/write"])

        for path, methods in node.get("/openapi.json")["paths"].items():
            # The program chooses the roles of its own routes, and test_routes.py checks these.
            built_in = [method for method, operation in methods.items() if operation.get("tags") != ["routes"]]
            for method in built_in:
                url = re.sub("{.*?}", "7", path)
                found = [node.request(url, method=method.upper(), tls=it)[0] for it in (anonymous, reader, writer)]
                reads = method == "get" and not re.fullmatch("/v1/(config|quarantine|groups/{group}/(timers|outbox|dead-letters))", path)
                # Scans, lookups, feeds and streams can take their parameters as a form.
                reads = reads or (method == "post" and bool(re.search("/keys$|/scan/|/indexes/|/changes/|/events$", path)))
                reads = reads or path.startswith("/v1/moments")
                writes = bool(re.search("/commands/(?!reset)|/decisions/|/transactions$", path))
                writes = writes or path.endswith(("/state", "/keys/{key}", "/keys", "/batch"))
                expected = [path in ("/livez", "/readyz"), reads, reads or writes]
                self.assertEqual([it not in (401, 403) for it in found], expected, (method, path))

        reset = {"calls": [{"group": "shop", "call": "reset"}]}
        detours = {"transactions": reset, "groups/shop/commands/%72eset": {}, "%62ackup": {}}
        for path, body in {**detours, "groups/orders/commands/Want": {}}.items():
            self.assertEqual(node.request(f"/v1/{path}", body, tls=writer)[0], 403, path)
        node.get("/v1/transactions", reset)
        self.assertEqual(node.request("/v1/status", headers={"Origin": "https://example.org"})[0], 403)
        self.assertEqual(node.request("/v1/status", headers={"Authorization": "Bearer x"})[0], 401)
        self.assertEqual(node.cli("call", "shop", "add", "by=5", "--token-file=tls/script.token"), "5\n")

        def remote(operation, holder):
            return node.tell(operation, node.peer, Path("tls", holder).resolve())

        self.assertEqual([remote("get", "read"), remote("add", "write"), remote("reset", "admin")], ["5", "6", "6"])
        for refused in ("add", "read"), ("reset", "write"), ("transfer", "write"), ("get", "node-2"):
            self.assertIn("CX195", remote(*refused))

        node.cli("transfer-leader", "shop", 1)
        self.assertRegex(node.log(), 'audit: requested caller="admin".*shop/transfer')
        cli("tls", "revoke", "tls", "script")
        eventually(lambda: node.request("/v1/status", tls=anonymous, headers=token)[0] == 401)
        self.assertNotIn(Path("tls/script.token").read_text(), node.log())

    def test_certificates_of_another_authority_work(self):
        root = certificates.make("root")
        middle = certificates.make("middle", root)
        nodes = self.cluster(2, tls_node_name="db{id}.example", http_tls="false")
        for node in nodes:
            node.settings["tls_dir"] = node.home
            certificates.store(node.home, certificates.make("db", middle, [f"db{node.id}.example"]), middle)
            saved_on_windows = b"\xef\xbb\xbf" + root[1].public_bytes(certificates.PEM).replace(b"\n", b"\r\n")
            (node.home / "ca.crt").write_bytes(saved_on_windows)
        self.assertEqual(start(nodes)[0].call("add", by=1), 1)
        self.assertIn("certificate expires in 1.0 days", nodes[0].log())

    def test_only_needed_certificates_expire(self):
        cli("tls", "init")
        root = certificates.make("root", seconds=2 * 86400)
        spare = certificates.make("root", certificates.make("former"), seconds=-60, key=root[0])
        certificates.store("tls/node-1", certificates.make("n", root, ["node-1"], 99 * 86400), spare)
        for file in map(Path, ["tls/ca.crt", "tls/node-1/ca.crt"]):
            file.write_bytes(file.read_bytes() + root[1].public_bytes(certificates.PEM))
        node = self.node(1)
        node.secure()
        node.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        start([node])
        self.assertIn("expires in 2.0 days", node.log())

        # One open connection needs the certificate that expires, and the other does not.
        brief = certificates.make("brief", root, seconds=3, key=root[0])
        connections = []
        for issuer in brief, root:
            certificates.store("caller", certificates.make("admin", issuer, ["admin"], key=root[0]), brief)
            context = credentials("caller")
            context.verify_flags = node.tls.verify_flags
            connections.append(HTTPSConnection(node.http, context=context))
            connections[-1].connect()
            self.addCleanup(connections[-1].close)

        def status(connection):
            connection.request("GET", "/v1/status")
            response = connection.getresponse()
            response.read()
            return response.status

        eventually(lambda: list(map(status, connections)) == [401, 200])

    def test_an_unsupported_key_is_named(self):
        cli("tls", "init")
        issuer, command = certificates.authority_in("tls"), self.node(1, tls_dir="tls/node-1").command()
        p521 = ec.generate_private_key(ec.SECP521R1())
        for key in p521, rsa.generate_private_key(65537, 1024):
            certificates.store("tls/node-1", certificates.make("n", issuer, ["node-1"], key=key))
            self.assertIn("tls.key: this kind of key is not supported", run(*command, code=2))
        for key in p521, rsa.generate_private_key(65537, 1024):
            issuer = certificates.make("root", key=key)
            Path("tls/node-1/ca.crt").write_bytes(b"caf\xe9\n" + issuer[1].public_bytes(certificates.PEM))
            certificates.store("tls/node-1", certificates.make("n", issuer, ["node-1"]))
            self.assertIn("issuer's kind of key", run(*command, code=2))

    def test_a_node_does_not_start_exposed_or_with_wrong_files(self):
        cli("tls", "init")
        self.assertIn("already", cli("tls", "init", code=2))
        self.assertEqual(Path("tls/node-1/tls.key").stat().st_mode & 0o77, 0)
        node = self.node(1)
        plain, exposed = node.command(), "--listen=0.0.0.0:9000"
        self.assertIn('"node-1"', run(*plain, "--tls-dir=tls/node-2", code=2))
        self.assertIn("CX407", run(*plain, exposed, "--tls-dir=tls/node-1", "--tls-mode=optional", code=1))
        self.assertIn("--advertise", run(*plain, exposed, "--tls-dir=tls/node-1", code=2))
        node.secure()
        node.start(listen="0.0.0.0:9000", advertise="localhost:9000")
        node.await_ready()
        node.kill()
        self.assertIn("CX407", run(*plain, code=1), "the data directory remembers the address")
        shutil.copy("tls/node-2/tls.key", "tls/node-1")
        self.assertIn("tls.key", run(*node.command(), code=2))
