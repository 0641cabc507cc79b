"""FastAPI, with the sessions of SQLAlchemy."""

from fastapi import FastAPI, Response
from shop import ADD_EFFECT, ENGINE_OPTIONS, URL, Shop
from sqlalchemy import create_engine, text
from sqlalchemy.orm import sessionmaker
from xcron.fastapi import callback, lifespan, long_job

engine = create_engine(
    URL.replace("mysql:", "mysql+pymysql:").replace("postgresql:", "postgresql+psycopg:"), **ENGINE_OPTIONS
)


class AlchemyShop(Shop):
    database = begin = sessionmaker(engine).begin
    loose = engine.execution_options(isolation_level="AUTOCOMMIT").connect

    def effect(self, tx, name, what):
        tx.execute(text(ADD_EFFECT), {"name": name, "what": what})

    def unavailable(self):
        return Response(status_code=503)


shop = AlchemyShop()
app = FastAPI(lifespan=lifespan(shop.receiver, 3))
for name, handler in shop.callbacks.items():
    app.post(f"/xcron/{name}")(callback(shop.receiver)(handler))
app.post("/xcron/job")(long_job(shop.receiver)(shop.handle))


@app.post("/{action}")
def act(action: str, order: dict):
    return Response(*shop.act(action, order))
