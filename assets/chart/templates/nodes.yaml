{{- $name := .Release.Name }}
{{- $domain := include "ringd.domain" . }}
# Evictions take one node at a time: every key keeps two of its three replicas.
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
spec:
  serviceName: {{ $name }}-nodes
  {{- if .Values.manifest }}
  # Keep this at the size of your cluster. Before you lower it, run `ringmaster leave` for the last pods.
  # Without the line, `kubectl apply` would scale an existing StatefulSet to 1.
  replicas: 3
  {{- else }}
  # The update job sets the replicas, so that no default shrinks a cluster.
  {{- end }}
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
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      {{- include "ringd.pod" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: {{ $name }}}
      {{- if .Values.zones }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {app.kubernetes.io/name: {{ $name }}}
      serviceAccountName: {{ $name }}
      initContainers:
        - name: zone
          {{- include "ringd.container" . | nindent 10 }}
          command: [ringmaster, kubernetes, zone, $(MACHINE), /tmp/ringd.toml]
          env:
            - name: MACHINE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      containers:
        - name: ringd
          {{- include "ringd.container" . | nindent 10 }}
          args:
            - --node-id=$(POD_NAME)
            - --bind=0.0.0.0
            - --advertise=$(POD_NAME).{{ $domain }}:8081
            - --allowed-hosts={{ $name }},{{ $name }}.$(POD_NAMESPACE),{{ $name }}.$(POD_NAMESPACE).svc,{{ $name }}.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}
            # A cluster is founded only if the first three pods and all that run have none.
            {{- range until 3 }}
            - --seed-node={{ $name }}-{{ . }}.{{ $domain }}:8081
            {{- end }}
            - --seed-node={{ $domain }}:8081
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
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
