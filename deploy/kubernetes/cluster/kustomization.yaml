# Three nodes of Klamm, each a broker and a controller. docs/operations/kubernetes.md says how to run them.
#
# kustomize can set the namespace, the image and everything else from outside. The nodes find each other by the names of
# their pods, so leave those as they are.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - services.yaml
  - account.yaml
  - nodes.yaml
  - network-policy.yaml
images:
  - name: klamm
    newTag: latest
