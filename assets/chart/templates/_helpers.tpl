{{- define "ringd.secret" -}}
{{ .Values.secret | default .Release.Name }}
{{- end }}

{{/* The domain of the pods, in the arguments or variables of a container that has POD_NAMESPACE. */}}
{{- define "ringd.domain" -}}
{{ .Release.Name }}-nodes.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* A name of its own for each change makes Helm and GitOps tools run the job again, without hooks. */}}
{{- define "ringd.job" -}}
{{ .Release.Name }}-update
{{- if not .Values.manifest }}-{{ list .Values .Chart.Version .Release.Revision | toJson | sha256sum | trunc 8 }}{{ end }}
{{- end }}

{{- define "ringd.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- with .Values.userId }}
  runAsUser: {{ int . }}
  runAsGroup: {{ int . }}
  fsGroup: {{ int . }}
  {{- end }}
  # With Always, each start would let the group read the rotated gossip keys, and ringd refuses them.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.pod }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "ringd.container" -}}
image: {{ .Values.image }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
