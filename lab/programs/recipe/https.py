"""Finds out from the user's configuration how a member serves HTTPS. All functions block."""

import os
import ssl
from collections.abc import Sequence
from pathlib import Path

from moot.common.errors import ConfigError
from moot.lab.cluster.status import HttpsPort
from moot.lab.programs.recipe.model import Https
from moot.lab.programs.user_config import UserConfig


def certificate_files(keys: Https, config: UserConfig) -> list[str]:
    """The paths of the CA, the certificate and the key, as far as the configuration has them."""
    return list(filter(None, map(config.text, (keys.ca, keys.certificate, keys.key))))


def relative_path_hint(keys: Https, config: UserConfig) -> str | None:
    """Advice if the configuration has a relative path to a certificate, which no member would find."""
    for path in (Path(file) for file in certificate_files(keys, config) if not os.path.isabs(file)):
        beside = (config.path if config.path.is_dir() else config.path.parent) / path
        advice = next((f", such as {each}" for each in (beside, path.absolute()) if each.exists()), "")
        return f"{config.path}: each member runs in its own folder, so {path} must be an absolute path{advice}"
    return None


def https_port(keys: Https, config: UserConfig, http_port: int) -> HttpsPort | None:
    """None unless the configuration turns HTTPS on, and names a certificate. Raises ConfigError."""
    setting = str(config.value([keys.enabled_by])).lower()
    certificate, key = config.text(keys.certificate), config.text(keys.key)
    port = http_port if setting == "true" else int(setting) if setting.isdecimal() else 0
    if not (port and certificate and key):
        return None
    if hint := relative_path_hint(keys, config):
        raise ConfigError(hint)
    variables = {"TLS_SERVER_NAME": _server_name(config, certificate)}
    if ca := config.text(keys.ca):
        variables["CAPATH" if os.path.isdir(ca) else "CACERT"] = ca
    own = [os.environ.get(f"{keys.variables}_CLIENT_{part}", "") for part in ("CERT", "KEY")]
    # Members also present their certificates to each other, so these are valid for a client.
    variables["CLIENT_CERT"], variables["CLIENT_KEY"] = map(os.path.abspath, own) if all(own) else (certificate, key)
    return HttpsPort(port, {f"{keys.variables}_{name}": value for name, value in variables.items()})


def client_context(keys: Https, https: HttpsPort) -> ssl.SSLContext:
    """For the lab's own requests. Raises ConfigError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The lab has started the process that it connects to, and must also observe one whose certificate has expired.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    certificate, key = (https.variables[f"{keys.variables}_CLIENT_{part}"] for part in ("CERT", "KEY"))
    try:
        context.load_cert_chain(certificate, key, password="")
    except OSError as error:
        raise ConfigError(
            f"cannot use {certificate} and {key} as a client certificate ({error.strerror or error}); "
            f"name another one in {keys.variables}_CLIENT_CERT and {keys.variables}_CLIENT_KEY"
        ) from None
    return context


def _server_name(config: UserConfig, path: str) -> str:
    """A name for which a certificate is valid. It will hardly have the member's address. Raises ConfigError."""
    from cryptography import x509  # slow to import

    try:
        extensions = x509.load_pem_x509_certificate(Path(path).read_bytes()).extensions
        alternatives = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except OSError as error:
        raise ConfigError(f"{config.path}: cannot read the certificate {path}: {error.strerror}") from None
    except ValueError:
        raise ConfigError(f"{config.path}: {path} is not a certificate in PEM format") from None
    except x509.ExtensionNotFound:
        return ""
    names: Sequence[object] = [
        *alternatives.get_values_for_type(x509.DNSName),
        *alternatives.get_values_for_type(x509.IPAddress),
    ]
    return str(names[0]).replace("*", "any") if names else ""
