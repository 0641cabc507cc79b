# From the root of the repository: docker build -f scripts/deploy/Dockerfile --build-arg XCRON_COMMIT=$(git rev-parse --short HEAD) -t xcron:0.8.0 .
# To try it: docker run -p 127.0.0.1:8000:8000 -v xcron:/var/lib/xcron xcron:0.8.0 serve --allow-remote --public-url http://127.0.0.1:8000
FROM rust:1.100-bookworm AS build
WORKDIR /build
COPY . .
ARG XCRON_COMMIT
RUN rustup component add llvm-tools && scripts/optimize.sh --features otel && strip target/optimized/xcron

FROM debian:bookworm-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /build/target/optimized/xcron /usr/bin/xcron
RUN install -d -o 65532 -g 65532 -m 700 /var/lib/xcron
USER 65532:65532
# [::] is every IPv4 and IPv6 address, and also works on a host without IPv6.
ENV XCRON_DATA=/var/lib/xcron XCRON_LISTEN=[::]:8000 XCRON_METRICS_LISTEN=[::]:9100
VOLUME /var/lib/xcron
EXPOSE 8000 8100 8100/udp 9100
HEALTHCHECK --interval=10s --start-period=60s CMD xcron check --ready --scope node --api 127.0.0.1:9100 || exit 1
ENTRYPOINT ["xcron"]
CMD ["serve"]
