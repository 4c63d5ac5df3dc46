# Values for a cluster whose bucket is in the S3 server of s3.yaml. docs/operations/object-storage.md has the commands.
# For a bucket of Amazon S3, set remote.log.storage.region in place of the endpoint and the trust store.
extraSecretName: bucket
settings:
  remote.log.storage.url: s3://klamm # SeaweedFS creates it at the first put
  remote.log.storage.endpoint: https://s3:8333
  remote.log.storage.credentials.location: /etc/kafka/secrets/keys
  remote.log.storage.ssl.truststore.location: /etc/kafka/secrets/ca.pem
