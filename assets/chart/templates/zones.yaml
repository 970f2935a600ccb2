{{- if .Values.zones }}
{{- $role := printf "%s-%s-zone" .Release.Namespace (include "ringd.name" .) }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ include "ringd.name" . }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $role }}}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $role }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects: [{kind: ServiceAccount, name: {{ (.Values.pod).serviceAccountName | default (include "ringd.name" .) }}, namespace: {{ .Release.Namespace | quote }}}]
{{- end }}
