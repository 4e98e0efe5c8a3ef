"""Signs and verifies webhooks. Every verifier is the sender's own library, except for GitHub, which has none for Python."""

import hmac
import time
from base64 import b64encode
from datetime import datetime, timezone

import standardwebhooks
import stripe
import svix.webhooks
from shopify_app import ShopifyApp


def timestamp(attempt):
    """Differs for each attempt and stays within the verifiers' tolerance of five minutes."""
    return int(time.time()) - 30 + attempt


def mac(secret, body):
    return hmac.digest(secret.encode(), body.encode(), "sha256")


class Stripe:
    def sign(self, secret, delivery_id, attempt, body):
        return {"Stripe-Signature": stripe.WebhookSignature.generate_signature_header(body, secret, timestamp(attempt))}

    def verify(self, secret, headers, body):
        try:
            stripe.Webhook.construct_event(body, headers["stripe-signature"], secret)
        except stripe.SignatureVerificationError:
            return False
        return True


class GitHub:
    def sign(self, secret, delivery_id, attempt, body):
        return {
            "X-GitHub-Delivery": delivery_id,
            "X-GitHub-Event": "push",
            "X-Hub-Signature-256": f"sha256={mac(secret, body).hex()}",
            "User-Agent": f"GitHub-Hookshot/{attempt}",
        }

    def verify(self, secret, headers, body):
        return hmac.compare_digest(headers["x-hub-signature-256"], f"sha256={mac(secret, body).hex()}")


class Shopify:
    def sign(self, secret, delivery_id, attempt, body):
        return {
            "X-Shopify-Webhook-Id": delivery_id,
            "X-Shopify-Topic": "orders/create",
            "X-Shopify-Shop-Domain": "example.myshopify.com",
            "X-Shopify-Triggered-At": datetime.fromtimestamp(timestamp(attempt), timezone.utc).isoformat(),
            "X-Shopify-Hmac-Sha256": b64encode(mac(secret, body)).decode(),
        }

    def verify(self, secret, headers, body):
        return ShopifyApp("app", secret).verify_webhook_req({"method": "POST", "url": "/", "headers": headers, "body": body}).ok


class Standard:
    def __init__(self, prefix, library):
        self.prefix, self.library = prefix, library

    def sign(self, secret, delivery_id, attempt, body):
        seconds = timestamp(attempt)
        signature = self.library.Webhook(secret).sign(delivery_id, datetime.fromtimestamp(seconds, timezone.utc), body)
        return {f"{self.prefix}-id": delivery_id, f"{self.prefix}-timestamp": str(seconds), f"{self.prefix}-signature": signature}

    def verify(self, secret, headers, body):
        try:
            self.library.Webhook(secret).verify(body, headers)
        except self.library.WebhookVerificationError:
            return False
        return True


# The keys are the headings of docs/guides/webhooks.md.
SENDERS = {
    "Stripe": Stripe(),
    "GitHub": GitHub(),
    "Shopify": Shopify(),
    "Standard Webhooks": Standard("webhook", standardwebhooks),
    "Svix": Standard("svix", svix.webhooks),
}
