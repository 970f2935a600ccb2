{{- if .Values.backup.claim }}
{{- $name := include "ringd.name" . }}
{{- range $task := list "backup" "restore" }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: {{ $name }}-{{ $task }}}
spec:
  schedule: {{ $.Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  {{- if eq $task "restore" }}
  # Only a template for `kubectl create job --from`.
  suspend: true
  {{- end }}
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          {{- with ($.Values.pod).serviceAccountName }}
          serviceAccountName: {{ . }}
          {{- end }}
          {{- include "ringd.jobPod" $ | nindent 10 }}
          containers:
            - name: {{ $task }}
              {{- include "ringd.container" $.Values.image | nindent 14 }}
              {{- if eq $task "backup" }}
              command:
                - ringmaster
                - backup
                - /backups/{{ $name }}
                - --keep={{ int $.Values.backup.keep }}
                {{- with $.Values.backup.keepDaily }}
                - --keep-daily={{ int . }}
                {{- end }}
                {{- with $.Values.backup.keepWeekly }}
                - --keep-weekly={{ int . }}
                {{- end }}
              {{- else }}
              command: [ringmaster, restore, /backups/{{ $name }}, --yes]
              {{- end }}
              workingDir: /backups
              env:
                - {name: RINGMASTER_ENDPOINTS, value: "{{ $name }}:8081"}
                - {name: RINGMASTER_CA_FILE, value: /etc/ringd/ca.crt}
                - {name: RINGMASTER_TOKEN_FILE, value: /etc/ringd/token}
              resources: {requests: {cpu: 100m, memory: 128Mi}}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: secrets, mountPath: /etc/ringd, readOnly: true}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: {{ $.Values.backup.claim | quote }}}
            - name: secrets
              secret:
                secretName: {{ include "ringd.secret" $ | quote }}
                defaultMode: 0440
                items:
                  - {key: ca.crt, path: ca.crt}
                  - {key: {{ eq $task "backup" | ternary "backup" "admin" }}.token, path: token}
{{- end }}
{{- end }}
