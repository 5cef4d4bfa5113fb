# Certificates for dynamokv.yaml, made and renewed by cert-manager (https://cert-manager.io): an
# authority, and one certificate each for all nodes, for the gateways and for an operator.
# `kubectl apply -f deploy/kubernetes/certificates.yaml`
#
# Roles are URIs in the certificates: dynamokv://NAME/ROLE.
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
  privateKey: {algorithm: ECDSA, size: 256}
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
  # Programs such as curl check the name.
  dnsNames: [dynamokv-gateway]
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
