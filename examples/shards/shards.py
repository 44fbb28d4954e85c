"""A key-value service that shards its keys over the live members. It needs `pip install fastapi uvicorn`.

    python shards.py --name a --http-port 8001
    python shards.py --name b --http-port 8002
    curl -L -X PUT -d blue 127.0.0.1:8001/keys/sky
    curl -L 127.0.0.1:8002/keys/sky

Any member accepts a request, and redirects it to the key's owner. Values are kept in memory and are not copied, so
this is a cache: a key that moves to another member starts without a value.
"""

import argparse
import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

import uvicorn
from fastapi import Depends, FastAPI, HTTPException, Request, Response

import moot

parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("--name", required=True)
parser.add_argument("--host", default="127.0.0.1", help="the IPv4 address to listen on")
parser.add_argument("--http-port", type=int, default=8000)
parser.add_argument("--join", action="append", help="the gossip address of a member; by default, this host")
options = parser.parse_args()


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, moot.AsyncHandle]]:
    tags = {"role": "shard", "http": f"{options.host}:{options.http_port}"}
    async with moot.member(options.name, bind=options.host, join=options.join or [options.host], tags=tags) as me:
        yield {"me": me}


async def local_member(request: Request) -> moot.AsyncHandle:
    me: moot.AsyncHandle = request.state.me
    return me


Me = Annotated[moot.AsyncHandle, Depends(local_member)]
app = FastAPI(lifespan=lifespan)
values: dict[str, bytes] = {}


def owner_of(key: str, me: moot.AsyncHandle) -> moot.Member:
    """Rendezvous hashing: when a member comes or goes, only its own keys move."""
    shards = me.members(status="alive", tags={"role": "shard"})
    return max(shards, key=lambda shard: hashlib.sha256(f"{shard.name}/{key}".encode()).digest())


async def redirect_to_owner(key: str, request: Request, me: Me) -> None:
    owner = owner_of(key, me)
    if owner.name != me.name:
        raise HTTPException(307, headers={"Location": str(request.url.replace(netloc=owner.tags["http"]))})


@app.get("/members")
async def get_members(me: Me) -> dict[str, moot.Status]:
    return {member.name: member.status for member in me.members()}


@app.get("/owner/{key}")
async def get_owner(key: str, me: Me) -> dict[str, str]:
    return {"owner": owner_of(key, me).name}


@app.put("/keys/{key}", dependencies=[Depends(redirect_to_owner)])
async def put_value(key: str, request: Request, me: Me) -> dict[str, str]:
    values[key] = await request.body()
    return {"owner": me.name}


@app.get("/keys/{key}", dependencies=[Depends(redirect_to_owner)])
async def get_value(key: str) -> Response:
    if key not in values:
        raise HTTPException(404, "no such key")
    return Response(values[key])


uvicorn.run(app, host=options.host, port=options.http_port, access_log=False)
