"""A stand-in for cert-manager, with self-signed and CA issuers.

It writes a Certificate's Secret when the Secret is missing, the Certificate has changed, or a renewal
was requested. Certificates have the shape of cert-manager's: the subject is empty unless a common name
is given, the alternative names are then critical, and keys are in SEC1 or PKCS#1 format.
"""

import base64
import datetime
import hashlib
import ipaddress
import json
import re

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from . import kube
from .waiting import require, wait_for

# On a Secret: the hash of the specification for which it was issued.
ISSUED_FOR = "kubetest/issued-for"

# Where cert-manager looks for the Secrets of ClusterIssuers.
CLUSTER_RESOURCE_NAMESPACE = "cert-manager"

EXTENDED_USAGES = {"server auth": ExtendedKeyUsageOID.SERVER_AUTH, "client auth": ExtendedKeyUsageOID.CLIENT_AUTH}
CURVES = {256: ec.SECP256R1, 384: ec.SECP384R1, 521: ec.SECP521R1}
UNIT_SECONDS = {"h": 3600, "m": 60, "s": 1}


def reconcile():
    for certificate in kube.items("certificates"):
        _reconcile_certificate(certificate)


def renew(namespace, name):
    """Requests a renewal in the way that `cmctl renew` does, and waits for the new Secret."""
    issuing = {"type": "Issuing", "status": "True", "reason": "ManuallyTriggered"}
    kube.patch("certificates", f"{name}/status", {"status": {"conditions": [issuing]}}, namespace)
    wait_for(f"the renewal of {name}", lambda: kube.has_condition(kube.get("certificates", name, namespace), "Ready"))


def secret_value(secret, key):
    return base64.b64decode(secret["data"][key])


def _reconcile_certificate(certificate):
    namespace = certificate["metadata"]["namespace"]
    spec = certificate["spec"]
    spec_hash = hashlib.sha256(json.dumps(spec, sort_keys=True).encode()).hexdigest()
    secret = kube.get("secrets", spec["secretName"], namespace)

    is_current = secret and secret["metadata"].get("annotations", {}).get(ISSUED_FOR) == spec_hash
    if not is_current or kube.has_condition(certificate, "Issuing"):
        files = _issue(spec, namespace, secret)
        if files is None:
            return
        body = {
            "metadata": {"name": spec["secretName"], "annotations": {ISSUED_FOR: spec_hash}},
            "type": "kubernetes.io/tls",
            "data": {name: base64.b64encode(content).decode() for name, content in files.items()},
        }
        if secret:
            kube.patch("secrets", spec["secretName"], body, namespace)
        else:
            kube.create("secrets", body, namespace)

    if not kube.has_condition(certificate, "Ready"):
        status = {"conditions": [{"type": "Ready", "status": "True", "reason": "Ready"}]}
        kube.patch("certificates", f"{certificate['metadata']['name']}/status", {"status": status}, namespace)


def _issue(spec, namespace, previous_secret):
    """Returns the files of the Secret, or None while the issuer is not available."""
    reference = spec["issuerRef"]
    if reference.get("kind") == "ClusterIssuer":
        issuer = kube.get("clusterissuers", reference["name"])
        namespace = CLUSTER_RESOURCE_NAMESPACE
    else:
        issuer = kube.get("issuers", reference["name"], namespace)
    if not issuer:
        return None

    key = _private_key(spec.get("privateKey", {}), previous_secret)
    builder = _describe(spec, key)

    if "selfSigned" in issuer["spec"]:
        signed = builder.issuer_name(_subject(spec)).sign(key, hashes.SHA256())
        ca_pem = signed.public_bytes(serialization.Encoding.PEM)
    else:
        require("ca" in issuer["spec"], f"the issuer {reference['name']} is neither selfSigned nor ca")
        ca_secret = kube.get("secrets", issuer["spec"]["ca"]["secretName"], namespace)
        if not ca_secret:
            return None
        ca_pem = secret_value(ca_secret, "tls.crt")
        ca_key = serialization.load_pem_private_key(secret_value(ca_secret, "tls.key"), None)
        builder = builder.issuer_name(x509.load_pem_x509_certificate(ca_pem).subject)
        builder = builder.add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key()), False)
        signed = builder.sign(ca_key, hashes.SHA256())

    key_format = serialization.PrivateFormat.TraditionalOpenSSL
    if spec.get("privateKey", {}).get("encoding") == "PKCS8":
        key_format = serialization.PrivateFormat.PKCS8
    return {
        "tls.crt": signed.public_bytes(serialization.Encoding.PEM),
        "tls.key": key.private_bytes(serialization.Encoding.PEM, key_format, serialization.NoEncryption()),
        "ca.crt": ca_pem,
    }


def _private_key(options, previous_secret):
    if previous_secret and options.get("rotationPolicy") == "Never":
        return serialization.load_pem_private_key(secret_value(previous_secret, "tls.key"), None)

    algorithm = options.get("algorithm", "RSA")
    if algorithm == "ECDSA":
        return ec.generate_private_key(CURVES[options.get("size", 256)]())
    require(algorithm == "RSA", f"the key algorithm {algorithm} is not implemented")
    return rsa.generate_private_key(65537, options.get("size", 2048))


def _subject(spec):
    if "commonName" not in spec:
        return x509.Name([])
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, spec["commonName"])])


def _describe(spec, key):
    """Everything in a certificate that does not depend on its issuer."""
    now = datetime.datetime.now(datetime.UTC)
    parts = re.findall(r"(\d+)([hms])", spec.get("duration", "2160h"))
    lifetime = datetime.timedelta(seconds=sum(int(number) * UNIT_SECONDS[unit] for number, unit in parts))
    is_ca = spec.get("isCA", False)
    usages = spec.get("usages", ["digital signature", "key encipherment"])
    key_usage = x509.KeyUsage(
        digital_signature="digital signature" in usages,
        key_encipherment="key encipherment" in usages,
        key_cert_sign=is_ca,
        content_commitment=False,
        data_encipherment=False,
        key_agreement=False,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )
    builder = (
        x509.CertificateBuilder()
        .subject_name(_subject(spec))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now)
        .not_valid_after(now + lifetime)
        .add_extension(key_usage, critical=True)
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=None), critical=True)
    )
    if is_ca:
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)

    extended_usages = [EXTENDED_USAGES[usage] for usage in usages if usage in EXTENDED_USAGES]
    if extended_usages:
        builder = builder.add_extension(x509.ExtendedKeyUsage(extended_usages), critical=False)

    names = [x509.DNSName(name) for name in spec.get("dnsNames", [])]
    names += [x509.IPAddress(ipaddress.ip_address(address)) for address in spec.get("ipAddresses", [])]
    names += [x509.UniformResourceIdentifier(uri) for uri in spec.get("uris", [])]
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical="commonName" not in spec)
    return builder
