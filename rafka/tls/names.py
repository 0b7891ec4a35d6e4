"""A certificate's subject as Java writes it, so that principals and their ACLs carry over from Kafka.

Java follows RFC 2253: an attribute without a keyword, such as an e-mail address, is its OID and its DER value in hex.
Source: `X500Principal.getName`.
"""

import re
from typing import Final

from cryptography import x509

from rafka.core.errors import RafkaError

_KEYWORDS: Final = ("CN", "C", "L", "ST", "O", "OU", "STREET", "DC", "UID")


def subject_of(certificate: bytes) -> str:
    """Return the subject of a certificate in DER. Raises: RafkaError."""
    try:
        names = x509.load_der_x509_certificate(certificate).subject.rdns
        return ",".join("+".join(map(_attribute, name)) for name in reversed(names))
    except (ValueError, TypeError, KeyError, Warning, x509.InvalidVersion):
        raise RafkaError("the certificate is malformed") from None


def _attribute(attribute: "x509.NameAttribute[str | bytes]") -> str:
    keyword, text = attribute.rfc4514_attribute_name, attribute.value
    if keyword not in _KEYWORDS or isinstance(text, bytes):
        return f"{attribute.oid.dotted_string}=#{_encoded_value(attribute).hex()}"
    text = re.sub(r'[,=+<>#;"\\]', r"\\\g<0>", text).replace("\0", r"\00")
    start, end = len(text) - len(text.lstrip(" \r")), len(text.rstrip(" \r"))
    return f"{keyword}=" + "".join(one if start <= at < end else f"\\{one}" for at, one in enumerate(text))


def _encoded_value(attribute: "x509.NameAttribute[str | bytes]") -> bytes:
    """Cut the value out of SEQUENCE { SET { SEQUENCE { OID, value } } }."""
    data = x509.Name([attribute]).public_bytes()
    for _ in range(3):
        data = data[2 + max(0, data[1] - 0x80) :]  # a tag, and a length in the short or the long form
    return data[2 + data[1] :]
