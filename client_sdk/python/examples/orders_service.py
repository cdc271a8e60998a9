"""A FastAPI service that accepts an order only once it is safe in the topic ``orders``.

Run it with ``uvicorn orders_service:app``, and post ``{"customer": "c1", "item": "tea"}`` to
``/orders``.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException, Request
from pydantic import BaseModel

from millstream import AsyncProducer, MillstreamError

SERVERS = os.environ.get("MILLSTREAM_BOOTSTRAP_SERVERS", "127.0.0.1:9092")


class Order(BaseModel):
    customer: str
    item: str


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, AsyncProducer]]:
    # One producer for all requests, so that their records share batches.
    async with AsyncProducer(bootstrap_servers=SERVERS) as producer:
        yield {"producer": producer}


app = FastAPI(lifespan=lifespan)


@app.post("/orders", status_code=202)
async def place(order: Order, request: Request) -> dict[str, int | None]:
    producer: AsyncProducer = request.state.producer
    try:
        # The key keeps the orders of one customer in order.
        stored = await producer.send_and_wait("orders", order.model_dump_json(), key=order.customer)
    except MillstreamError as error:
        raise HTTPException(503 if error.retriable else 500, str(error)) from error
    return {"partition": stored.partition, "offset": stored.offset}
