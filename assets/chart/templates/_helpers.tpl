{{- define "ringd.name" -}}
{{- $name := .Values.name | default .Release.Name }}
{{- /* Kubernetes allows 63 characters for the name of a Job, and 52 for that of a CronJob. */}}
{{- $most := empty .Values.backup.claim | ternary 47 44 }}
{{- if or (gt (len $name) $most) (not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name)) }}
{{- fail (printf "%q must begin with a letter, and have at most %d lower-case letters, digits and dashes; set the value `name`" $name $most) }}
{{- end }}
{{- $name }}
{{- end }}

{{- define "ringd.secret" -}}
{{ .Values.secret | default (include "ringd.name" .) }}
{{- end }}

{{/* The domain of the pods, in the arguments or variables of a container that has POD_NAMESPACE. */}}
{{- define "ringd.domain" -}}
{{ include "ringd.name" . }}-nodes.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* A name of its own for each change makes Helm run the job again, without hooks. */}}
{{- define "ringd.job" -}}
{{ include "ringd.name" . }}-update
{{- if not .Values.manifest }}-{{ list .Values .Chart.Version .Release.Revision | toJson | sha256sum | trunc 8 }}{{ end }}
{{- end }}

{{/* With Always as the policy, each start would let the group read the rotated gossip keys, and ringd refuses them. */}}
{{- define "ringd.defaults" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- with .Values.userId }}
  runAsUser: {{ int . }}
  runAsGroup: {{ int . }}
  fsGroup: {{ int . }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* The pod of a job. The rules that spread the nodes could leave no machine for it, and it has an account of its own. */}}
{{- define "ringd.jobPod" -}}
{{- $given := omit (deepCopy (.Values.pod | default dict)) "affinity" "initContainers" "topologySpreadConstraints" "serviceAccountName" "automountServiceAccountToken" }}
{{- with ((.Values.pod).affinity).nodeAffinity }}{{ $_ := set $given "affinity" (dict "nodeAffinity" .) }}{{ end }}
{{- mergeOverwrite (include "ringd.defaults" . | fromYaml) $given | toYaml }}
{{- end }}

{{- define "ringd.nodeDefaults" -}}
{{- $name := include "ringd.name" . -}}
{{ include "ringd.defaults" . }}
automountServiceAccountToken: false
terminationGracePeriodSeconds: 60
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}}
{{- if .Values.zones }}
serviceAccountName: {{ $name }}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: {{ kindIs "string" .Values.zones | ternary "ScheduleAnyway" "DoNotSchedule" }}
    labelSelector:
      matchLabels: {app.kubernetes.io/name: {{ $name }}}
{{- end }}
{{- end }}

{{/* Refuses the values that the chart would override, or that would break its Services and probes. */}}
{{- define "ringd.check" -}}
{{- if eq (toString .Values.enabled) "false" }}{{ fail "enabled: false needs `condition: ringmaster.enabled` in the dependency" }}{{ end }}
{{- range list "containers" "volumes" "restartPolicy" "serviceAccount" "hostname" "subdomain" }}
{{- if hasKey ($.Values.pod | default dict) . }}{{ fail (printf "the chart sets pod.%s itself" .) }}{{ end }}
{{- end }}
{{- /* Each with the value that the chart gives it, which changes nothing. */}}
{{- $own := dict "NODE_ID" "$(POD_NAME)" "PORT" "8081" "BIND" "0.0.0.0" "ADVERTISE" nil "DATA_DIR" "/var/lib/ringd" "WAIT_AFTER_LEAVE" "true" "EXISTING_CLUSTER" nil "TLS_DIR" "/etc/ringd" "TOKENS_FILE" "/etc/ringd/tokens.toml" "GOSSIP_KEYRING_FILE" "/etc/ringd/keyring" }}
{{- if .Values.redis }}{{ $_ := set $own "REDIS_PORT" "6379" }}{{ end }}
{{- if .Values.zones }}{{ $_ := set $own "CONFIG" "/tmp/ringd.toml" }}{{ end }}
{{- range .Values.env }}
{{- $name := trimPrefix "RINGD_" .name }}
{{- $is_same := and .value (eq (toString .value) (toString (get $own $name))) }}
{{- if and (hasPrefix "RINGD_" .name) (hasKey $own $name) (not $is_same) }}{{ fail (printf "env: the chart sets %s itself" .name) }}{{ end }}
{{- end }}
{{- end }}

{{/* Takes the image. */}}
{{- define "ringd.container" -}}
image: {{ . }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
