"""The HTTP routes."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated

from annals_client import AsyncAnnals, BusyError, UnavailableError
from fastapi import Body, FastAPI, Header, Request, Response
from fastapi.responses import JSONResponse

from .task import Add, Command, Complete, Rejected, task

PROJECTION = "tasks"


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with AsyncAnnals() as annals:
        script = Path(__file__).with_name("open_tasks.js").read_text()
        # Increase the version whenever you change the script.
        await annals.deploy_projection(PROJECTION, script, version=1)
        app.state.annals = annals
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/tasks/{task_id}")
async def add(request: Request, task_id: str, title: Annotated[str, Body(embed=True)]) -> Response:
    return await execute(request, task_id, Add(title))


@app.post("/tasks/{task_id}/completion")
async def complete(request: Request, task_id: str) -> Response:
    return await execute(request, task_id, Complete())


@app.get("/tasks")
async def open_tasks(request: Request, annals_position: Annotated[int | None, Header(ge=0)] = None) -> dict[str, str]:
    """Returns the titles by id. They reflect all commands so far, or at least the header `annals-position`."""
    annals: AsyncAnnals = request.app.state.annals
    selection = await annals.select(PROJECTION, where=[("open", "=", True)], min_position=annals_position)
    return {row.partition.removeprefix("task-"): row.state["title"] for row in selection.rows}


async def execute(request: Request, task_id: str, command: Command) -> Response:
    """Executes a command. Requests with the same path and header `Idempotency-Key` are executed once."""
    annals: AsyncAnnals = request.app.state.annals
    key = request.headers.get("idempotency-key")
    command_id = f"{request.method} {request.url.path} {key}" if key else None
    done = await annals.execute(task, task_id, command, command_id=command_id)
    return Response(status_code=204, headers={"annals-position": str(done.position)})


@app.exception_handler(Rejected)
async def rejected(request: Request, error: Rejected) -> Response:
    return JSONResponse({"error": str(error)}, status_code=409)


@app.exception_handler(BusyError)
@app.exception_handler(UnavailableError)
async def unavailable(request: Request, error: Exception) -> Response:
    return JSONResponse({"error": "retry later, with the same Idempotency-Key"}, status_code=503)
