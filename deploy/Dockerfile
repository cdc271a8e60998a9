# One image for every role. Build from the repository's root: docker build -f deploy/Dockerfile -t millstream:0.8.0.dev0 .
FROM python:3.14-slim-trixie AS build
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY tools/release/build_hook.py tools/release/
COPY client_sdk/python client_sdk/python
COPY protos/python protos/python
COPY services services
COPY metadata_raft metadata_raft
RUN python -m venv /opt/millstream && /opt/millstream/bin/pip install --no-cache-dir '.[server,cli]'

FROM python:3.14-slim-trixie
COPY --from=build /opt/millstream /opt/millstream
# A new Docker volume gets the owner of the folder at which it is mounted.
RUN useradd --uid 10001 --no-create-home millstream && install -d -o millstream /var/lib/millstream /archive
# Big blocks stay on the heap: fresh pages for every message cost more than the messages.
ENV PATH=/opt/millstream/bin:$PATH \
    MALLOC_MMAP_THRESHOLD_=33554432 \
    MALLOC_TRIM_THRESHOLD_=268435456 \
    MILLSTREAM_DATA__DIR=/var/lib/millstream \
    MILLSTREAM_LOG__FORMAT=json
USER 10001
VOLUME /var/lib/millstream
EXPOSE 9092 9093 9644
ENTRYPOINT ["millstream"]
CMD ["serve"]
