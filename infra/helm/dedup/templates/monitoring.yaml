{{- $name := include "dedup.name" . -}}
{{- $labels := include "dedup.labels" . -}}
{{- if .Values.monitoring.dashboards }}
{{- range $path, $text := .Files.Glob "files/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard-{{ base $path | trimSuffix ".json" }}
  labels: {{- $labels | nindent 4 }}
    {{- toYaml $.Values.monitoring.dashboardLabels | nindent 4 }}
data:
  dedup-{{ base $path }}: {{ toString $text | quote }}
{{- end }}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-rules
  labels: {{- $labels | nindent 4 }}
data: {{- (.Files.Glob "files/*.yml").AsConfig | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.operator }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The alerts expect the job name `dedup`.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "dedup.selector" . | nindent 6 }}
      app.kubernetes.io/component: admin
  endpoints:
    - {port: admin, interval: 15s}
{{- range $path, $text := .Files.Glob "files/*.yml" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}-{{ base $path | trimPrefix "dedup." | trimSuffix ".yml" }}
  labels: {{- $labels | nindent 4 }}
    {{- with $.Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec: {{- toString $text | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- end }}
