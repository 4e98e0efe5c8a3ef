# One release runs one region: the service, the janitor (which archives and expires keys) and a migration job.
# You provide Postgres and Redis. See docs/operate/containers.md, and the examples in infra/helm/values.

image:
  repository: dedup
  tag: ""                         # in quotes; default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The contents of the region's configuration file:  --set-file config=eu.toml
# It must set `listen` to 0.0.0.0:8080 and `admin_listen` to 0.0.0.0:9090. Each pod uses its own name as `instance`.
config: ""

# Names of existing Secrets. Their entries become environment variables.
secrets:
  serve: dedup                    # DEDUP_SECRET, DEDUP_HOME_<NAME>_PASSWORD of every home, DEDUP_REDIS_PASSWORD
  janitor: dedup-janitor          # DEDUP_JANITOR_PASSWORD
  owner: dedup-owner              # DEDUP_SECRET, DEDUP_OWNER_PASSWORD

# A Secret or ConfigMap with private CA certificates for Postgres, Redis, the identity provider or the OTLP collector.
# They are trusted in addition to the public CAs, and mounted in /etc/dedup/roots.
# To trust only these for a home, add to its `postgres` setting: sslrootcert=/etc/dedup/roots/ca.crt
rootCertificates:
  secret: ""
  configMap: ""
  key: ca.crt

# Secrets with a Postgres client certificate for each login. Each pod mounts its own in /etc/dedup/postgres.
# Add to `postgres` in the configuration: sslcert=/etc/dedup/postgres/tls.crt sslkey=/etc/dedup/postgres/tls.key
postgresCertificates:
  serve: ""
  janitor: ""
  owner: ""

tls:
  # A Secret with tls.crt and tls.key, mounted in /etc/dedup/tls. It switches the listeners, probes and scrapes to HTTPS.
  secret: ""
  # A Secret or ConfigMap with the CAs that sign the callers' client certificates.
  clientCA:
    secret: ""
    configMap: ""
    key: ca.crt

# A ConfigMap with the identity provider's public keys, mounted in /etc/dedup/jwks. Not needed if `jwt.jwks` is a URL.
jwks:
  configMap: ""

replicas: 2
resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 2Gi}

janitor:
  enabled: true
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 512Mi}

# Migrates the region's databases before each install and upgrade, logged in as their owner.
migrate:
  enabled: true
  owner: dedup_owner

service:
  type: ClusterIP
  port: 80
  annotations: {}

networkPolicy:
  enabled: true
  callers: []                     # NetworkPolicy `from` entries for the API; empty allows all
  monitoring: []                  # the same for health checks, metrics and the console
  # Postgres, Redis and an OTLP collector. DNS is always allowed, and so are the ports of the URLs in
  # `jwt.jwks`, `telemetry.otlp_endpoint` and the OTEL_EXPORTER_OTLP_*ENDPOINT values in extraEnv.
  # These are ports of the target pods: if a Service forwards 443 to 8443, list 8443. Redis Sentinel needs 26379.
  egressPorts: [5432, 6379, 4318]

monitoring:
  dashboards: true                # ConfigMaps for Grafana's dashboard sidecar
  dashboardLabels: {grafana_dashboard: "1"}
  rules: true                     # a ConfigMap with the rules and alerts, for a Prometheus that loads files
  operator: false                 # a ServiceMonitor and PrometheusRules for the Prometheus operator
  labels: {}                      # labels by which your Prometheus selects those resources
  # The ServiceMonitor's tlsConfig. Default: trust ca.crt of tls.secret, and expect the name RELEASE.NAMESPACE.svc.
  tlsConfig: {}

# The address of your copy of docs/operate/runbook.md, for the links in alerts and dashboards.
runbookUrl: ""

# The following values, up to sidecars, apply to the service, the janitor and the migration job.
serviceAccount:
  name: ""                        # an existing ServiceAccount; default: the namespace's
  automountToken: false           # dedup itself never calls the Kubernetes API
extraEnv: []                      # such as {name: OTEL_SERVICE_NAME, value: dedup-staging}; overrides the chart's variables
extraVolumes: []
extraVolumeMounts: []
# Containers that start before dedup and stop after it, such as a database proxy. Needs Kubernetes 1.29.
# Their securityContext defaults to that of dedup's container. They must not listen on 8080 or 9090.
sidecars: []

podAnnotations: {}
nodeSelector: {}
tolerations: []
