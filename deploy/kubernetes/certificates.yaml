# Certificates in place of the secret of dynamokv.yaml, renewed by cert-manager (https://cert-manager.io):
# a CA, and one certificate each for the nodes, the gateways, an operator and the backup job.
# `kubectl apply -f deploy/kubernetes/certificates.yaml`
#
# Roles are URIs in the certificates: dynamokv://NAME/ROLE. Browsers, curl and Redis clients check
# the names instead. In another namespace, replace `default` in them.
#
# Without cert-manager, issue the certificates with `dynamokv certs`, passing the DNS names below as
# --host. Create a secret for each of the four like this:
#
#   kubectl create secret generic dynamokv-node --from-file=ca.crt=certs/ca.crt \
#     --from-file=tls.crt=certs/node.crt --from-file=tls.key=certs/node.key
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: dynamokv-root}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: dynamokv-ca}
spec:
  isCA: true
  commonName: DynamoKV authority
  secretName: dynamokv-ca
  duration: 87600h
  # With a new key, the renewed CA and the certificates in use would not match.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: dynamokv-root}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: dynamokv}
spec: {ca: {secretName: dynamokv-ca}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: dynamokv-node}
spec:
  secretName: dynamokv-node
  uris: ["dynamokv://node/node"]
  dnsNames:
    - localhost # through `kubectl port-forward`
    - dynamokv
    - dynamokv.default
    - dynamokv.default.svc
    - dynamokv.default.svc.cluster.local
    - "*.dynamokv.default.svc"
    - "*.dynamokv.default.svc.cluster.local"
  ipAddresses: [127.0.0.1]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {name: dynamokv}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: dynamokv-gateway}
spec:
  secretName: dynamokv-gateway
  uris: ["dynamokv://gateway/gateway"]
  dnsNames:
    - localhost
    - dynamokv-gateway
    - dynamokv-gateway.default
    - dynamokv-gateway.default.svc
    - dynamokv-gateway.default.svc.cluster.local
  ipAddresses: [127.0.0.1]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {name: dynamokv}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: dynamokv-admin}
spec:
  secretName: dynamokv-admin
  uris: ["dynamokv://admin/write", "dynamokv://admin/operate"]
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {name: dynamokv}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: dynamokv-backup}
spec:
  secretName: dynamokv-backup
  uris: ["dynamokv://backup/read"]
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {name: dynamokv}
