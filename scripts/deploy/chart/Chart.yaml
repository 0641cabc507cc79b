apiVersion: v2
name: xcron
description: A timer service that calls HTTP endpoints when they are due
version: 0.8.0
appVersion: 0.8.0
