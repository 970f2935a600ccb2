{{- if .Values.monitoring.enabled }}
{{- $name := include "ringd.name" . }}
{{- $secret := include "ringd.secret" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}, app.kubernetes.io/component: nodes}
  endpoints:
    - port: ringd
      scheme: https
      authorization:
        credentials: {name: {{ $secret }}, key: metrics.token}
      tlsConfig:
        # The addresses of pods are not in the certificate.
        serverName: node.ringd.internal
        ca:
          secret: {name: {{ $secret }}, key: ca.crt}
      relabelings:
        # The alerts expect one job for each cluster, with a name that begins with "ringd".
        - {targetLabel: job, replacement: ringd/{{ .Release.Namespace }}/{{ $name }}}
        # A pod keeps its name, but not its address.
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  {{- $job := printf "job=\"ringd/%s/%s\"" .Release.Namespace $name }}
  {{- $rules := .Files.Get "alerts.yaml" | replace "job=~\"ringd.*\"" $job }}
  {{- $rules = regexReplaceAll "(ringd_[a-z_]+)[{]" $rules (printf "${1}{%s," $job) }}
  {{- regexReplaceAll "(ringd_[a-z_]+)([^a-z_{])" $rules (printf "${1}{%s}${2}" $job) | nindent 2 }}
{{- end }}
