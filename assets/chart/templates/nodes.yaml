{{- $name := include "ringd.name" . }}
{{- $domain := include "ringd.domain" . }}
{{- include "ringd.check" . }}
{{- $env := dict }}
{{- range .Values.env }}{{ $_ := set $env .name true }}{{ end }}
# Evictions take one node at a time: every key keeps its quorum, with three replicas or more.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
  # Every other job ends.
  annotations: {ringmaster/job: {{ include "ringd.job" . }}}
spec:
  serviceName: {{ $name }}-nodes
  # The update job sets the replicas, so that no default shrinks a cluster.
  # All start together: a pod that waits for others must not block them.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate stops a pod even while another one is down. So the update job replaces the pods.
  updateStrategy:
    type: OnDelete
    {{- if .Values.manifest }}
    rollingUpdate: null # removes the default from a StatefulSet that exists
    {{- end }}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}}
      annotations: {kubectl.kubernetes.io/default-container: ringd}
    spec:
      {{- mergeOverwrite (include "ringd.nodeDefaults" . | fromYaml) (omit (deepCopy (.Values.pod | default dict)) "initContainers") | toYaml | nindent 6 }}
      {{- if or .Values.zones (.Values.pod).initContainers }}
      initContainers:
      {{- end }}
      {{- if .Values.zones }}
        - name: zone
          {{- include "ringd.container" (.Values.jobImage | default .Values.image) | nindent 10 }}
          command: [ringmaster, kubernetes, zone, $(MACHINE), /tmp/ringd.toml]
          env:
            - name: MACHINE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      {{- range (.Values.pod).initContainers }}
        - {{ toJson . }}
      {{- end }}
      containers:
        - name: ringd
          {{- include "ringd.container" .Values.image | nindent 10 }}
          args:
            - --node-id=$(POD_NAME)
            - --bind=0.0.0.0
            - --advertise=$(POD_NAME).{{ $domain }}:8081
            - --allowed-hosts={{ $name }},{{ $name }}.$(POD_NAMESPACE),{{ $name }}.$(POD_NAMESPACE).svc,{{ $name }}.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}
              {{- if $env.RINGD_ALLOWED_HOSTS }},$(RINGD_ALLOWED_HOSTS){{ end }}
            # A cluster is founded only if the first three pods and all that run have none.
            {{- range until 3 }}
            - --seed-node={{ $name }}-{{ . }}.{{ $domain }}:8081
            {{- end }}
            - --seed-node={{ $domain }}:8081
            {{- range list "RINGD_SEED_NODE" "RINGD_SEED_NODES" }}{{ if get $env . }}
            - --seed-nodes=$({{ . }})
            {{- end }}{{ end }}
            - --data-dir=/var/lib/ringd
            # Kubernetes would restart a node that has left for ever.
            - --wait-after-leave
            - --tls-dir=/etc/ringd
            - --tokens-file=/etc/ringd/tokens.toml
            - --gossip-keyring-file=/etc/ringd/keyring
            {{ if not .Values.redis }}#redis {{ end }}- --redis-port=6379
            {{- if .Values.zones }}
            - --config=/tmp/ringd.toml
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # The update job creates this secret once the pods have formed a cluster.
            - name: RINGD_EXISTING_CLUSTER
              valueFrom: {secretKeyRef: {name: {{ $name }}-cluster, key: exists, optional: true}}
            # For `kubectl exec -it {{ $name }}-0 -- ringmaster`.
            - {name: RINGMASTER_ENDPOINTS, value: "$(POD_NAME).{{ $domain }}:8081"}
            - {name: RINGMASTER_CA_FILE, value: /etc/ringd/ca.crt}
            - {name: RINGMASTER_TOKEN_FILE, value: /etc/ringd/admin.token}
            - {name: LANG, value: C.UTF-8}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          # Both answer without TLS and token. A new pod is ready when the others reach its new address.
          readinessProbe:
            httpGet: {path: /readyz, port: 8081}
            periodSeconds: 5
            timeoutSeconds: 3
          # Slow to act: a restart cures a process that hangs, but not an overloaded machine.
          livenessProbe:
            httpGet: {path: /healthz, port: 8081}
            initialDelaySeconds: 30
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 12
          lifecycle:
            # Until the services drop the pod, clients still connect to it.
            preStop: {sleep: {seconds: 5}}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringd}
            - {name: secrets, mountPath: /etc/ringd, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secrets
          secret: {secretName: {{ include "ringd.secret" . }}, defaultMode: 0440}
        - {name: tmp, emptyDir: {}}
        {{- if .Values.zones }}
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size }}}}
        {{- if kindIs "string" .Values.storage.className }}
        storageClassName: {{ quote .Values.storage.className }}
        {{- end }}
