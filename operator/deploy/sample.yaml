# A database of three nodes in three zones: every sample is kept in each of them, and one zone can be lost.
#
# Change the image, the zones (`kubectl get nodes -L topology.kubernetes.io/zone`) and the storage class (`kubectl get storageclass`). A node that is lost
# is replaced on another machine of its zone, so keep one spare machine in each zone.
apiVersion: sarsen.dev/v1alpha1
kind: SarsenCluster
metadata:
  name: metrics
  namespace: sarsen
spec:
  image: sarsen:0.5.0
  replicationFactor: 3
  # This cannot be changed later. Plan for at most 100,000 series in each: 256 for 25 million series, 1024 for 100 million.
  shards: 64
  groups:
  - name: a
    topology: {values: [zone-a]}
    nodes: 1
  - name: b
    topology: {values: [zone-b]}
    nodes: 1
  - name: c
    topology: {values: [zone-c]}
    nodes: 1
  storage:
    size: 20Gi
    # Volumes on the machines' own disks are fastest. If one is lost with its machine, the data comes back from the other zones.
    storageClassName: local
  resources:
    requests: {cpu: 1, memory: 2Gi}
    limits: {memory: 2Gi}
---
# How long samples are kept. The default is forever.
apiVersion: sarsen.dev/v1alpha1
kind: SarsenNamespace
metadata:
  name: metrics-default
  namespace: sarsen
spec:
  cluster: metrics
  retention: 90d
