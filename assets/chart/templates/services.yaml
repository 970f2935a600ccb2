{{- $name := include "ringd.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    - {name: ringd, port: 8081}
    {{ if not .Values.redis }}#redis {{ end }}- {name: redis, port: 6379}
---
# Gives each pod its name: {{ $name }}-0.{{ $name }}-nodes, {{ $name }}-1.{{ $name }}-nodes, ...
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {app.kubernetes.io/name: {{ $name }}, app.kubernetes.io/component: nodes}
spec:
  clusterIP: None
  # After an outage no pod is ready, and the nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports: [{name: ringd, port: 8081}]
