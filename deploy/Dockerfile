# An image with nothing but the program. "make dist" builds that first. The build needs BuildKit, which sets TARGETARCH:
#
#   make dist && DOCKER_BUILDKIT=1 docker build -t pipelinedht -f deploy/Dockerfile dist
FROM scratch
ARG TARGETARCH
COPY dht-linux-${TARGETARCH} /usr/bin/dht
# USER comes before WORKDIR, so that the user owns the directory.
USER 65532:65532
WORKDIR /data
VOLUME /data
ENV DHT_DATA_DIR=/data
# The image has no /tmp, and backups and restores need temporary files.
ENV TMPDIR=/data
# Makes the node warn if it listens only on localhost. docs/operations/install.md has a "docker run" line.
ENV container=oci
EXPOSE 9876
# The health check asks localhost at the port in DHT_PORT, or else at 9876. So set another port with DHT_PORT,
# not with --port. A node may need more than 10 s for a graceful shutdown. By default Docker kills it
# then. To prevent this, use "docker run --stop-timeout 45".
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/bin/dht", "ready"]
ENTRYPOINT ["/usr/bin/dht"]
CMD ["serve"]
