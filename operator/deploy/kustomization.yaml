# kubectl apply -k operator/deploy
#
# To change the image, add `images: [{name: sarsen-operator, newName: …, newTag: …}]`. For another namespace, use `sarsen-operator manifests --namespace NAME`.
# To install without cluster-wide permissions, remove cluster-role.yaml. docs/operate/operator.md lists the limitations.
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
