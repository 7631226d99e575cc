apiVersion: 1
providers:
  - name: fairlead
    folder: Fairlead
    type: file
    options: {path: /etc/dashboards}
