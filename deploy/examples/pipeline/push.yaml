# Builds each push to main, and rolls it out.
apiVersion: net.fairlead.io/v1alpha1
kind: Trigger
metadata: {name: push, namespace: pipeline}
spec:
  serviceAccountName: deployer
  webhook:
    # Or GitHub, GitLab or Gitea.
    format: Plain
    secret: {name: source, key: secret}
    branches: [main]
  image:
    repository: 10.96.0.50:5000/app
  actions:
    - job:
        spec:
          backoffLimit: 0
          template:
            spec:
              restartPolicy: Never
              automountServiceAccountToken: false
              containers:
                - name: build
                  image: fairlead/pipeline-tools:1
                  imagePullPolicy: Never
                  workingDir: /work
                  command:
                    - sh
                    - -euc
                    - |
                      git init --quiet --initial-branch main
                      git fetch --quiet --depth 1 "$REPOSITORY" "${TRIGGER_COMMIT:-${TRIGGER_BRANCH:-main}}"
                      git checkout --quiet FETCH_HEAD
                      image="10.96.0.50:5000/app:$(git rev-parse HEAD)"
                      # FETCH_HEAD and the objects stay out of the image.
                      rm -rf .git
                      buildah build --tag "$image" .
                      # The termination message passes the digest to setImage.
                      buildah push --tls-verify=false --digestfile /dev/termination-log "$image"
                  env:
                    - {name: REPOSITORY, valueFrom: {secretKeyRef: {name: source, key: url}}}
                    - {name: REGISTRY_AUTH_FILE, value: /login/.dockerconfigjson}
                    - {name: BUILDAH_ISOLATION, value: chroot}
                    - {name: STORAGE_DRIVER, value: vfs}
                  resources:
                    requests: {cpu: 250m, memory: 256Mi}
                  securityContext:
                    # buildah mounts a file tree for each RUN.
                    capabilities: {add: [SYS_ADMIN]}
                  volumeMounts:
                    - {name: login, mountPath: /login}
                    - {name: work, mountPath: /work}
                    - {name: storage, mountPath: /var/lib/containers}
                    - {name: temporary, mountPath: /var/tmp}
              volumes:
                - {name: login, secret: {secretName: registry-login}}
                - {name: work, emptyDir: {}}
                - {name: storage, emptyDir: {}}
                - {name: temporary, emptyDir: {}}
    - setImage: {name: app, rollBack: true}
      timeoutSeconds: 180
