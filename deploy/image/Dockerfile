# deploy/package.sh && docker build -t ipfs-kit target/packages/image
FROM scratch
LABEL org.opencontainers.image.title=ipfs-kit
COPY rootfs/ /
COPY --chown=65532:65532 home/ /
USER 65532:65532
ENV PATH=/usr/bin HOME=/data IPFS_KIT_PATH=/data/repo
ENV IPFS_KIT_API_ADDRESS=0.0.0.0:5001 IPFS_KIT_MONITOR_ADDRESS=0.0.0.0:9464
VOLUME /data
EXPOSE 4001 4001/udp 5001 9464
HEALTHCHECK CMD ["ipfs-kit", "status", "--ready"]
ENTRYPOINT ["ipfs-kit"]
CMD ["daemon"]
