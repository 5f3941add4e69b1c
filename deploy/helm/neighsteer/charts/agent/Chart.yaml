apiVersion: v2
name: agent
description: The values of the agents on one kind of node
type: application
version: 0.9.0
appVersion: "0.9.0"
