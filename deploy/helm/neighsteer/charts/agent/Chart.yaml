apiVersion: v2
name: agent
description: The values of the agents on one kind of node
type: application
version: 0.8.0
appVersion: "0.8.0"
