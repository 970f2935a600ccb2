apiVersion: v2
name: ringmaster
description: A leaderless, replicated key-value store
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.30.0-0"
