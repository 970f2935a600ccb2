# Three nodes of Ringmaster in Kubernetes 1.30 or later, without Helm. docs/operations/kubernetes.md has the commands.
# Without the secret no pod starts, so the cluster is never open to all programs by mistake.
# Clients use https://ringd:8081. For Redis clients, remove both "#redis " below.
# Generated from the chart by assets/package/manifest.
---
# Evictions take one node at a time: every key keeps its quorum, with three replicas or more.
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
apiVersion: v1
kind: ServiceAccount
metadata: {name: ringd-update}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: ringd-update}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [ringd], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [ringd], verbs: [get, update]}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [ringd], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [ringd-cluster], verbs: [get, create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: ringd-update}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: ringd-update}
subjects: [{kind: ServiceAccount, name: ringd-update}]
---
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
  labels: {app.kubernetes.io/name: ringd, app.kubernetes.io/component: nodes}
spec:
  clusterIP: None
  # After an outage no pod is ready, and the nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ringd}
  ports: [{name: ringd, port: 8081}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringd
  labels: {app.kubernetes.io/name: ringd}
  # Every other job ends.
  annotations: {ringmaster/job: ringd-update}
spec:
  serviceName: ringd-nodes
  # The update job sets the replicas, so that no default shrinks a cluster.
  # All start together: a pod that waits for others must not block them.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate stops a pod even while another one is down. So the update job replaces the pods.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null # removes the default from a StatefulSet that exists
  selector:
    matchLabels: {app.kubernetes.io/name: ringd}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ringd}
      annotations: {kubectl.kubernetes.io/default-container: ringd}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: ringd
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      containers:
        - name: ringd
          image: ringmaster:0.11.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          args:
            - --node-id=$(POD_NAME)
            - --bind=0.0.0.0
            - --advertise=$(POD_NAME).ringd-nodes.$(POD_NAMESPACE).svc.cluster.local:8081
            - --allowed-hosts=ringd,ringd.$(POD_NAMESPACE),ringd.$(POD_NAMESPACE).svc,ringd.$(POD_NAMESPACE).svc.cluster.local
            # A cluster is founded only if the first three pods and all that run have none.
            - --seed-node=ringd-0.ringd-nodes.$(POD_NAMESPACE).svc.cluster.local:8081
            - --seed-node=ringd-1.ringd-nodes.$(POD_NAMESPACE).svc.cluster.local:8081
            - --seed-node=ringd-2.ringd-nodes.$(POD_NAMESPACE).svc.cluster.local:8081
            - --seed-node=ringd-nodes.$(POD_NAMESPACE).svc.cluster.local:8081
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
            # The update job creates this secret once the pods have formed a cluster.
            - name: RINGD_EXISTING_CLUSTER
              valueFrom: {secretKeyRef: {name: ringd-cluster, key: exists, optional: true}}
            # For `kubectl exec -it ringd-0 -- ringmaster`.
            - {name: RINGMASTER_ENDPOINTS, value: "$(POD_NAME).ringd-nodes.$(POD_NAMESPACE).svc.cluster.local:8081"}
            - {name: RINGMASTER_CA_FILE, value: /etc/ringd/ca.crt}
            - {name: RINGMASTER_TOKEN_FILE, value: /etc/ringd/admin.token}
            - {name: LANG, value: C.UTF-8}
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
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringd}
            - {name: secrets, mountPath: /etc/ringd, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secrets
          secret: {secretName: ringd, defaultMode: 0440}
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
---
# Gives every member its pod, and replaces outdated pods one at a time, while all other members serve.
apiVersion: batch/v1
kind: Job
metadata:
  name: ringd-update
  labels: {app.kubernetes.io/name: ringd-update}
  # Argo CD has a constant revision, so after a revert it would find an earlier job of this name.
  annotations: {argocd.argoproj.io/hook: Sync, argocd.argoproj.io/hook-delete-policy: BeforeHookCreation}
spec:
  # So the next `kubectl apply` runs it again.
  ttlSecondsAfterFinished: 10
  template:
    metadata:
      labels: {app.kubernetes.io/name: ringd-update}
    spec:
      restartPolicy: OnFailure
      serviceAccountName: ringd-update
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: update
          image: ringmaster:0.11.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command: [ringmaster, kubernetes, update, ringd, --cluster-domain=cluster.local, --job=ringd-update, --secret=ringd]
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {medium: Memory}}]
