# One release runs one region: the service, the janitor (which archives and expires keys) and a migration job.
# You provide Postgres and Redis. See docs/operate/containers.md.

image:
  repository: dedup
  tag: ""                         # default: the chart's appVersion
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

# A Secret or ConfigMap with the CA certificates of your Postgres servers, if you use a private CA.
rootCertificates:
  secret: ""
  configMap: ""
  key: ca.crt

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
  egressPorts: [5432, 6379, 4318] # Postgres, Redis and an OTLP collector; DNS is always allowed

monitoring:
  dashboards: true                # ConfigMaps for Grafana's dashboard sidecar
  dashboardLabels: {grafana_dashboard: "1"}
  rules: true                     # a ConfigMap with the rules and alerts, for a Prometheus that loads files
  operator: false                 # a ServiceMonitor and PrometheusRules for the Prometheus operator
  labels: {}                      # labels by which your Prometheus selects those resources

podAnnotations: {}
nodeSelector: {}
tolerations: []
