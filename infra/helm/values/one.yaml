# Minimal values for a single region.
config: |
  region = "eu"
  listen = "0.0.0.0:8080"
  admin_listen = "0.0.0.0:9090"

  [[homes]]
  name = "eu"
  region = "eu"
  prefixes = ["eu"]
  postgres = "host=postgres.databases port=5432 user=dedup_svc dbname=dedup"

  [[callers]]
  name = "ops"
  role = "admin"
  token_sha256 = "25bf8e1a2393f1108d37029b3df5593236c755742ec93465bbafa9b290bddcf6"   # replace this example with a digest from: dedup token new
