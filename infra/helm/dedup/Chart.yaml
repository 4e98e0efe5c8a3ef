apiVersion: v2
name: dedup
description: One region of dedup, a deduplication and idempotency service
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
