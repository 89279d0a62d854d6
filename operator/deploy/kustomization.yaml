# kubectl apply -k operator/deploy
#
# Another image: add `images: [{name: sarsen-operator, newName: …, newTag: …}]`. Another namespace: `sarsen-operator manifests --namespace NAME`.
# Without rights outside of the namespace: take out cluster-role.yaml, and read in docs/operate/operator.md what is lost.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- namespace.yaml
- crds/sarsenclusters.yaml
- crds/sarsennamespaces.yaml
- crds/sarsendrills.yaml
- rbac.yaml
- cluster-role.yaml
- deployment.yaml
