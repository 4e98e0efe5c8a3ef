"""A SASL listener for the broker, and the OAuth token endpoint that it trusts."""

import base64
import hmac
import json
import secrets
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from servers import Kafka, free_port

SECURITY = "org.apache.kafka.common.security"
OAUTH_MODULE = f"{SECURITY}.oauthbearer.OAuthBearerLoginModule required"
ISSUER, AUDIENCE = "test-issuer", "kafka"


def encode(value: bytes | dict[str, object]) -> str:
    data = value if isinstance(value, bytes) else json.dumps(value).encode()
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Sasl:
    """Accepts the user `relay` with `password`, and the tokens of `issue_token`."""

    def __init__(self) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        self.password = secrets.token_hex(16)
        self._signing_key = secrets.token_bytes(32)

    def broker(self, directory: Path, optimize: bool) -> Kafka:
        keys = directory / "jwks.json"
        key = {"kty": "oct", "kid": "test", "alg": "HS256", "k": encode(self._signing_key)}
        keys.write_text(json.dumps({"keys": [key]}))
        listener = {
            "sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER",
            "plain.sasl.jaas.config": (
                f'{SECURITY}.plain.PlainLoginModule required user_relay="{self.password}";'
            ),
            "oauthbearer.sasl.jaas.config": f"{OAUTH_MODULE};",
            "oauthbearer.sasl.server.callback.handler.class": (
                f"{SECURITY}.oauthbearer.OAuthBearerValidatorCallbackHandler"
            ),
            "sasl.oauthbearer.jwks.endpoint.url": keys.as_uri(),
            "sasl.oauthbearer.expected.issuer": ISSUER,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
        }
        protocols = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT"
        return Kafka(
            {"listener.security.protocol.map": protocols}
            | {f"listener.name.sasl.{name}": value for name, value in listener.items()},
            optimize,
            listeners=[f"SASL://{self.address}"],
            java_options=[f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={keys.as_uri()}"],
        )

    def issue_token(self) -> str:
        now = int(time.time())
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": "relay", "iat": now, "exp": now + 3600}
        signed = f"{encode({'alg': 'HS256', 'kid': 'test'})}.{encode(claims)}"
        return f"{signed}.{encode(hmac.digest(self._signing_key, signed.encode(), 'sha256'))}"


class TokenEndpoint:
    """Grants tokens to the OAuth client `relay` with the secret `sasl.password`."""

    def __init__(self, sasl: Sasl) -> None:
        expected = "Basic " + base64.b64encode(f"relay:{sasl.password}".encode()).decode()

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["content-length"]))
                known = self.headers["authorization"] == expected
                grant = {"access_token": sasl.issue_token()}
                body = json.dumps(grant if known else {"error": "invalid_client"}).encode()
                self.send_response(200 if known else 401)
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}/token"

    def __enter__(self) -> "TokenEndpoint":
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()
