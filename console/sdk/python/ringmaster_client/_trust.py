"""The CAs that a client trusts. Each new connection gets those that its CA file has at that moment."""

import contextlib
import os
import re
import ssl
from pathlib import Path

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[\sA-Za-z0-9+/=]+-----END CERTIFICATE-----")


class Trust:
    def __init__(self, ca_file: str | os.PathLike[str] | None) -> None:
        """Without a file, it trusts the CAs of the system."""
        self._file = Path(ca_file).absolute() if ca_file else None
        try:
            self._load(self._file.read_bytes() if self._file else b"")
        except OSError as error:
            raise ValueError(f"cannot read certificates from the CA file {ca_file}: {error}") from error

    def context(self) -> ssl.SSLContext:
        # the file may be half written, or closed to a worker that has changed its user
        with contextlib.suppress(OSError, ValueError):
            if self._file and self._file.is_file() and (text := self._file.read_bytes()) != self._text:
                self._load(text)
        # gevent and eventlet replace this class when a worker starts, and the old one cannot wrap their sockets
        if ssl.SSLContext is not self._class:
            self._load(self._text)
        return self._context

    def _load(self, text: bytes) -> None:
        self._context = _trusting(self._file, text) if self._file else ssl.create_default_context()
        self._text, self._class = text, ssl.SSLContext


def _trusting(ca_file: Path, text: bytes) -> ssl.SSLContext:
    """As in the console, each certificate is a trust anchor, and the text around them does not matter."""
    if b"-----BEGIN TRUSTED CERTIFICATE-----" in text:
        # OpenSSL reads this form, with its trust settings, only from a file
        tls = ssl.create_default_context(cafile=ca_file)
    elif certificates := _CERTIFICATE.findall(text):
        tls = ssl.create_default_context(cadata=b"\n".join(certificates).decode())
    else:
        raise ValueError(f"the CA file {ca_file} has no certificate in PEM")
    # from Python 3.13, the strict default refuses a CA without key identifiers or key usages
    tls.verify_flags = (tls.verify_flags | ssl.VERIFY_X509_PARTIAL_CHAIN) & ~ssl.VERIFY_X509_STRICT
    return tls
