# Three nodes for Kubernetes. First create the cluster secret and the tokens file:
#
#   openssl rand -hex 16 > secret
#   dht token admin > tokens
#   kubectl create secret generic dht --from-file=secret --from-file=tokens
#   kubectl apply -f deploy/kubernetes.yaml
#
# Inside the cluster clients use http://dht:9876.
#
# A later change of the pods, such as a new image, takes effect only with the second command:
#
#   kubectl apply -f deploy/kubernetes.yaml
#   deploy/kubernetes-rollout.sh
#
# What follows is generated from the Helm chart in deploy/helm, with its default values.
---
