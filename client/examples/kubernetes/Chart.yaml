apiVersion: v2
name: greeter
description: An application that uses kvd; see docs/getting-started/kubernetes.md
version: 1.0.0
