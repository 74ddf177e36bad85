tls:
  client: {generate: true}
auth:
  enabled: true
  serviceAccountAudience: kvd
  users:
    greeter: {serviceAccount: greeter, readwrite: [/greeter/]}
