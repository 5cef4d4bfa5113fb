# Your image and your number of nodes. Keep this file over upgrades, and change both only here:
# `kubectl apply -k deploy/kubernetes` takes away the pods that `kubectl scale` has added.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - dynamokv.yaml
  # - backup.yaml
images:
  - {name: dynamokv, newName: dynamokv, newTag: latest}
replicas:
  - {name: dynamokv, count: 5}
