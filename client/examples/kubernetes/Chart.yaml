apiVersion: v2
name: greeter
description: An application that uses kvd; see docs/quickstart.md
version: 1.0.0
