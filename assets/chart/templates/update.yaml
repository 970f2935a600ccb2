{{- $name := include "ringd.name" . }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}-update}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}-update}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ $name }}], verbs: [get, update]}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  {{- if .Values.secret }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ .Values.secret }}], verbs: [get]}
  {{- else }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $name }}, {{ $name }}-ca], verbs: [get, create, patch]}
  {{- end }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $name }}-cluster], verbs: [get, create, patch]}
  {{- if .Values.size }}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [delete]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}-update}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-update}
subjects: [{kind: ServiceAccount, name: {{ $name }}-update}]
---
# Gives every member its pod, and replaces outdated pods one at a time, while all other members serve.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ringd.job" . }}
  labels: {app.kubernetes.io/name: {{ $name }}-update}
  # Argo CD has a constant revision, so after a revert it would find an earlier job of this name.
  annotations: {argocd.argoproj.io/hook: Sync, argocd.argoproj.io/hook-delete-policy: BeforeHookCreation}
spec:
  {{- if .Values.manifest }}
  # So the next `kubectl apply` runs it again.
  ttlSecondsAfterFinished: 10
  {{- end }}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-update}
    spec:
      restartPolicy: OnFailure
      serviceAccountName: {{ $name }}-update
      {{- include "ringd.jobPod" . | nindent 6 }}
      containers:
        - name: update
          {{- include "ringd.container" (.Values.jobImage | default .Values.image) | nindent 10 }}
          command: [ringmaster, kubernetes, update, {{ $name }}, --cluster-domain={{ .Values.clusterDomain }}, --job={{ include "ringd.job" . }}
            {{- with .Values.secret }}, --secret={{ . }}{{ end }}
            {{- with .Values.size }}, --size={{ int . }}{{ end }}]
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {medium: Memory}}]
