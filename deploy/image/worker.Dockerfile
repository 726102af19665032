# The image with a shell and Python, for workers that run programs. After deploy/package.sh:
#   docker build -t ipfs-kit-worker -f deploy/image/worker.Dockerfile target/packages/image
ARG BASE=docker.io/library/debian:13-slim
FROM $BASE
LABEL org.opencontainers.image.title=ipfs-kit-worker
# Wheels expect the system to have the runtimes of C++ and OpenMP.
RUN apt-get update -q \
 && DEBIAN_FRONTEND=noninteractive apt-get install -yq --no-install-recommends python3 python-is-python3 libstdc++6 libgomp1 \
 && apt-get clean && rm -r /var/lib/apt/lists/*
RUN groupadd --gid 65532 ipfs-kit \
 && useradd --uid 65532 --gid 65532 --no-log-init --home-dir /data --shell /usr/sbin/nologin ipfs-kit \
 && install -d -o 65532 -g 65532 /data
COPY rootfs/usr/bin/ipfs-kit /usr/bin/
COPY rootfs/usr/share/doc/ipfs-kit/ /usr/share/doc/ipfs-kit/
# Fails if the binary needs a newer glibc than the base has.
RUN ipfs-kit --version
USER 65532:65532
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin HOME=/data IPFS_KIT_PATH=/data/repo
ENV IPFS_KIT_API_ADDRESS=0.0.0.0:5001 IPFS_KIT_MONITOR_ADDRESS=0.0.0.0:9464
VOLUME /data
EXPOSE 4001 4001/udp 5001 9464
HEALTHCHECK CMD ["ipfs-kit", "status", "--ready"]
ENTRYPOINT ["ipfs-kit"]
CMD ["daemon"]
