name: s3-provider
type: charm
summary: Publishes the settings of a bucket
description: It has the options of s3-integrator 2, and uses the same library.
provides:
  s3-credentials:
    interface: s3
config:
  options:
    endpoint: {type: string}
    bucket: {type: string}
    path: {type: string}
    s3-uri-style: {type: string}
    tls-ca-chain: {type: string}
    credentials: {type: secret}
