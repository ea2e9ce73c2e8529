"""Certificates that are not made by the product."""

import ipaddress
import json
from datetime import datetime, timedelta, timezone
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa

PEM = serialization.Encoding.PEM


def make(name, issuer=None, hosts=(), seconds=86400, key=None):
    """Returns a key and its certificate. Without hosts, it is an authority."""
    key, now = key or rsa.generate_private_key(65537, 2048), datetime.now(timezone.utc)
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    builder = x509.CertificateBuilder(
        issuer[1].subject if issuer else subject,
        subject,
        key.public_key(),
        x509.random_serial_number(),
        now - timedelta(days=1),
        now + timedelta(seconds=seconds),
    ).add_extension(x509.BasicConstraints(not hosts, None), True)
    if hosts:
        names = [*map(x509.DNSName, hosts), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), False)
    return key, builder.sign(issuer[0] if issuer else key, hashes.SHA256())


def store(directory, holder, *intermediates):
    Path(directory).mkdir(exist_ok=True, parents=True)
    form = serialization.PrivateFormat.TraditionalOpenSSL
    Path(directory, "tls.key").write_bytes(holder[0].private_bytes(PEM, form, serialization.NoEncryption()))
    chain = (certificate.public_bytes(PEM) for _, certificate in (holder, *intermediates))
    Path(directory, "tls.crt").write_bytes(b"".join(chain))


def authority_in(directory):
    """Returns the authority of `tls init`, to issue what the product would not."""
    stored = json.loads(Path(directory, "authority.json").read_text())
    key = serialization.load_pem_private_key(stored["key"].encode(), None)
    return key, x509.load_pem_x509_certificate(stored["trusted"][-1].encode())
