# One image for the registry and for the builds.
FROM docker.io/library/debian:12-slim
RUN apt-get update \
 && apt-get install --yes --no-install-recommends buildah ca-certificates docker-registry git \
 && rm -rf /var/lib/apt/lists
