# The cluster of .github/workflows/kubernetes.yml, which adds a route to this subnet.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
networking:
  serviceSubnet: 10.96.0.0/16
nodes:
  - role: control-plane
  - role: worker
  - role: worker
  - role: worker
