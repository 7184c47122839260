name: signer
type: charm
summary: Signs the certificates that others ask for, as self-signed-certificates does.
description: Its authority is called company.
provides:
  certificates:
    interface: tls-certificates
