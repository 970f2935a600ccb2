# Three nodes of Ringmaster in Kubernetes 1.30 or later. docs/operations/deploy.md has the commands.
#
#   kubectl create secret generic ringd --from-file=...     certificates, tokens and gossip keys; first
#   kubectl apply -f kubernetes.yaml
#
# Without the secret no pod starts, so the cluster is never open to all programs by mistake.
# Clients use https://ringd:8081. For Redis clients, remove both "#redis " below.
apiVersion: v1
kind: Service
metadata:
  name: ringd
  labels: {app.kubernetes.io/name: ringd}
spec:
  selector: {app.kubernetes.io/name: ringd}
  ports:
    - {name: ringd, port: 8081}
    #redis - {name: redis, port: 6379}
---
# Gives each pod its name: ringd-0.ringd-nodes, ringd-1.ringd-nodes, ...
apiVersion: v1
kind: Service
metadata:
  name: ringd-nodes
  labels: {app.kubernetes.io/name: ringd}
spec:
  clusterIP: None
  # After an outage no pod is ready, and the nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ringd}
  ports: [{name: ringd, port: 8081}]
---
# Evictions take one node at a time: every key keeps two of its three replicas.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringd
  labels: {app.kubernetes.io/name: ringd}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ringd}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringd
  labels: {app.kubernetes.io/name: ringd}
spec:
  serviceName: ringd-nodes
  # More nodes join by themselves. Before you lower this, run `ringmaster leave` for the last ones.
  replicas: 3
  # All start together: a pod that waits for others must not block them.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate stops a pod even while another one is down, which costs the quorum.
  # So an update evicts the pods, under the budget above: see "Update the pods" in docs/operations/deploy.md.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null # removes the default from a StatefulSet that exists
  selector:
    matchLabels: {app.kubernetes.io/name: ringd}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ringd}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # With Always, each start would let the group read the rotated gossip keys, and ringd refuses them.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          # To forbid two nodes on one machine, use requiredDuringSchedulingIgnoredDuringExecution.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: ringd}
      containers:
        - name: ringd
          image: ringmaster:0.5.0
          # The seeds are fixed names and not a DNS discovery: a new cluster is founded only when all
          # three answer, so a pod that lost its volume cannot found a second one.
          args:
            - --node-id=$(POD_NAME)
            - --bind=0.0.0.0
            - --advertise=$(POD_NAME).ringd-nodes.$(POD_NAMESPACE).svc.cluster.local:8081
            - --allowed-hosts=ringd,ringd.$(POD_NAMESPACE),ringd.$(POD_NAMESPACE).svc,ringd.$(POD_NAMESPACE).svc.cluster.local
            - --seed-node=ringd-0.ringd-nodes.$(POD_NAMESPACE).svc.cluster.local:8081
            - --seed-node=ringd-1.ringd-nodes.$(POD_NAMESPACE).svc.cluster.local:8081
            - --seed-node=ringd-2.ringd-nodes.$(POD_NAMESPACE).svc.cluster.local:8081
            - --data-dir=/var/lib/ringd
            # Kubernetes would restart a node that has left for ever.
            - --wait-after-leave
            - --tls-dir=/etc/ringd
            - --tokens-file=/etc/ringd/tokens.toml
            - --gossip-keyring-file=/etc/ringd/keyring
            #redis - --redis-port=6379
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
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
            # No limit of CPU: a throttled node answers late and is marked dead.
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringd}
            - {name: secrets, mountPath: /etc/ringd, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: ringd, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        # Enough for 5 million small keys; see "Memory and disk" in docs/operations/deploy.md.
        resources: {requests: {storage: 10Gi}}
