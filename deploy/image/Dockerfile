# One node of Klamm. Build it from the root of the repository: docker build -t klamm -f deploy/image/Dockerfile .
# docs/operations/containers.md says how to use it.

# Any image with glibc, Python 3.14 or newer, venv and a POSIX shell will do.
ARG BASE=python:3.14-slim
# Klamm is compiled in this image. It must have the Python of BASE, and either apt or a C compiler and Python's headers.
ARG BUILD_BASE=${BASE}

FROM ${BUILD_BASE} AS build
# 0 gives an image with pure Python, which needs no compiler (docs/install.md).
ARG KLAMM_COMPILE=1
RUN [ "$KLAMM_COMPILE" = 0 ] || { \
      headers="$(python3 -c 'import sysconfig; print(sysconfig.get_path("include"))')"; \
      missing="$(command -v gcc >/dev/null || echo gcc libc6-dev; [ -f "$headers/Python.h" ] || echo python3-dev)"; \
      [ -z "$missing" ] || { apt-get update && apt-get install --yes --no-install-recommends $missing; }; \
    }
# For a network without a package index: `pip download` the locks into a folder `wheels` here, and set PIP_NO_INDEX=1.
ARG PIP_NO_INDEX
ARG PIP_INDEX_URL
ENV PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1
# The dependencies come before the source, so that a change of the source does not install them again.
# As a pattern, `wheels*` may be missing.
WORKDIR /dependencies
COPY deploy/image/*requirements.txt wheels* ./
# Only what the locks name (tests/packaging/dependencies/lock.py). Without isolation, a build fetches nothing more.
RUN python3 -m venv /opt/klamm \
 && install="/opt/klamm/bin/pip install --find-links . --require-hashes" \
 && $install -r build-requirements.txt \
 && $install --use-pep517 --no-build-isolation -r requirements.txt
# The wheel is built in an environment of its own, so that mypy stays out of the image.
RUN lock="$([ "$KLAMM_COMPILE" = 0 ] && echo build || echo compile)-requirements.txt" \
 && python3 -m venv /opt/builder \
 && /opt/builder/bin/pip install --find-links . --require-hashes -r "$lock"
WORKDIR /source
COPY . .
# The build sees no git tag. Without this argument, Klamm calls its version 0+unknown.
ARG KLAMM_VERSION
RUN SETUPTOOLS_SCM_PRETEND_VERSION="$KLAMM_VERSION" \
    /opt/builder/bin/pip wheel --no-index --no-deps --no-build-isolation --wheel-dir dist .
RUN /opt/klamm/bin/pip install --no-index "$(echo dist/*.whl)[console,registry]" \
 && /opt/klamm/bin/pip uninstall --yes --quiet pip setuptools setuptools-scm vcs-versioning \
 && rm -rf /opt/klamm/lib/python3*/site-packages/*/tests
# With this file, errors about a missing package give advice for an image without pip (base/install_advice.py).
RUN touch /opt/klamm/klamm-image

FROM ${BASE}
# Health checks in compose files call these. For a build without apt or without a network, set it to nothing.
ARG KLAMM_TOOLS="curl wget"
RUN missing="$(for tool in $KLAMM_TOOLS; do command -v $tool >/dev/null || echo $tool; done)" \
 && { [ -z "$missing" ] || { apt-get update && apt-get install --yes --no-install-recommends $missing \
      && rm -rf /var/lib/apt/lists/*; }; }
# python:slim has no bytecode, so each tool and each health check would compile the standard library again.
RUN python3 -m compileall -q -x '/(site-packages|tests?|idlelib)/' \
    "$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
# The user and the folders of the images of Kafka.
RUN useradd --uid 1000 --create-home appuser \
 && mkdir -p /var/lib/kafka/data /var/lib/kafka/quorum /etc/kafka/secrets /mnt/shared/config /etc/confluent/docker \
    /bitnami/kafka/data /opt/bitnami/kafka/config /opt/bitnami/scripts/kafka /kafka/data \
    /tmp/kafka-logs /tmp/kraft-combined-logs
# The paths of the tools in other images, also from their working directories, and their scripts that start a broker.
RUN for link in /opt/bitnami/kafka/bin /kafka/bin /home/appuser/bin; do ln -s /opt/kafka/bin $link; done \
 && ln -s /opt /home/appuser/opt \
 && for link in /run.sh /opt/bitnami/scripts/kafka/run.sh /usr/bin/start-kafka.sh; do ln -s /etc/kafka/docker/run $link; done \
 && for link in /entrypoint.sh /__cacert_entrypoint.sh; do ln -s /opt/bitnami/scripts/kafka/entrypoint.sh $link; done \
 && ln -s libkafka.sh /opt/bitnami/scripts/libos.sh
# In Confluent's images sh is bash, and scripts and health checks rely on that.
RUN if [ -x /bin/bash ]; then ln -sf bash /bin/sh; fi
COPY deploy/image/root /
# This must follow the COPY, because programs such as testcontainers edit the scripts in /etc/confluent.
# Platforms such as OpenShift choose the user id, and put that user into group 0.
RUN writable="/var/lib/kafka /etc/kafka /etc/confluent /bitnami /opt/bitnami/kafka /kafka /tmp/*-logs /home/appuser" \
 && chown -R appuser:0 $writable \
 && chmod -R g=u $writable
COPY --from=build /opt/klamm /opt/klamm
COPY deploy/image/health.py deploy/image/netcat.py /opt/klamm/
# Temporary files stay in memory: they may have private keys, and the root file system may be read-only.
ENV PATH=/opt/kafka/bin:/opt/klamm/bin:$PATH TMPDIR=/dev/shm PYTHONDONTWRITEBYTECODE=1 KLAMM_BOOTSTRAP_SERVERS=localhost:9192
# A number, so that Kubernetes can see that it is not root.
USER 1000
WORKDIR /home/appuser
VOLUME /var/lib/kafka/data
EXPOSE 8081 9092 9192 9404
# Healthy is the same as ready: /readyz at port 9404.
HEALTHCHECK --interval=10s --timeout=6s --start-period=60s --retries=3 \
  CMD ["/opt/klamm/bin/python", "-IS", "/opt/klamm/health.py"]
# Without a shell between them, the node gets the signal to stop.
CMD ["/opt/klamm/bin/python", "-P", "-m", "klamm.deploy.image"]
