{{- define "dedup.name" -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{- define "dedup.selector" -}}
app.kubernetes.io/name: dedup
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "dedup.labels" -}}
{{ include "dedup.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{- define "dedup.config" -}}
{{- $config := required "config is required: --set-file config=eu.toml" .Values.config -}}
{{- range $name, $port := dict "listen" 8080 "admin_listen" 9090 -}}
{{- if not (regexMatch (printf `(?m)^%s *= *"(0\.0\.0\.0|\[::\]):%d"` $name $port) $config) -}}
{{- fail (printf "config must contain %s = \"0.0.0.0:%d\"" $name $port) -}}
{{- end -}}
{{- end -}}
{{ $config }}
{{- end }}

{{- /* The pod spec of all components. Takes `root`, `component`, `args`, `secret`, `config` (the ConfigMap's name) and `resources`. */ -}}
{{- define "dedup.pod" -}}
{{- $root := .root -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65534
  runAsGroup: 65534
  seccompProfile: {type: RuntimeDefault}
containers:
  - name: {{ .component }}
    image: "{{ $root.Values.image.repository }}:{{ $root.Values.image.tag | default $root.Chart.AppVersion }}"
    imagePullPolicy: {{ $root.Values.image.pullPolicy }}
    args: {{ toJson .args }}
    env:
      - name: DEDUP_INSTANCE
        valueFrom: {fieldRef: {fieldPath: metadata.name}}
      {{- if or $root.Values.rootCertificates.secret $root.Values.rootCertificates.configMap }}
      - {name: SSL_CERT_FILE, value: /etc/dedup/roots/{{ $root.Values.rootCertificates.key }}}
      {{- end }}
    envFrom:
      - secretRef: {name: {{ .secret }}}
    {{- if eq .component "serve" }}
    ports:
      - {name: http, containerPort: 8080}
      - {name: admin, containerPort: 9090}
    # The pod is ready after one connection attempt to each database.
    startupProbe: {httpGet: {path: /readyz, port: admin}, periodSeconds: 2, failureThreshold: 60}
    readinessProbe: {httpGet: {path: /readyz, port: admin}, periodSeconds: 2, failureThreshold: 2}
    livenessProbe: {httpGet: {path: /healthz, port: admin}, periodSeconds: 10, timeoutSeconds: 5}
    {{- end }}
    resources: {{ toJson .resources }}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
    volumeMounts:
      - {name: config, mountPath: /etc/dedup/dedup.toml, subPath: dedup.toml, readOnly: true}
      {{- if or $root.Values.rootCertificates.secret $root.Values.rootCertificates.configMap }}
      - {name: roots, mountPath: /etc/dedup/roots, readOnly: true}
      {{- end }}
volumes:
  - name: config
    configMap: {name: {{ .config }}}
  {{- with $root.Values.rootCertificates.secret }}
  - name: roots
    secret: {secretName: {{ . }}}
  {{- else }}
  {{- with $root.Values.rootCertificates.configMap }}
  - name: roots
    configMap: {name: {{ . }}}
  {{- end }}
  {{- end }}
{{- with $root.Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with $root.Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}
