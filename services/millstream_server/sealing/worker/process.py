"""A sealing worker: the process that runs the jobs of its broker, one at a time."""

from millstream_server.runtime.system.production import SystemFiles
from millstream_server.runtime.system.worker_process import serve
from millstream_server.sealing.format.jobs import decode_job, encode
from millstream_server.sealing.parquet.reader import ReadCache
from millstream_server.sealing.worker.run import run_job

# A fill reads only one row group, so parsing its footer again would be a large part of the job.
_FOOTER_CACHE_BYTES = 64 * 1024 * 1024


def main() -> None:
    """Run jobs until the broker closes the socket."""
    files = SystemFiles()
    cache = ReadCache(footer_bytes=_FOOTER_CACHE_BYTES)
    serve(lambda task: encode(run_job(decode_job(task), files, cache)))


if __name__ == "__main__":
    main()
