from sqlalchemy import create_engine, event, select
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

from shop.kinds import EVENTS, State

engine = create_engine("sqlite://")
Session = sessionmaker(engine, expire_on_commit=False)


class Base(DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "item"
    name: Mapped[str] = mapped_column(primary_key=True)
    state: Mapped[State]

    def __repr__(self):
        return f"Item({self.name}, {self.state is State.PAID})"


@event.listens_for(Item, "after_insert")
def on_insert(_mapper, _connection, item):
    EVENTS.append(f"stocked {item.name}")


def add(item):
    with Session.begin() as session:
        session.add(item)
    return item


def only(state):
    with Session() as session:
        return session.scalars(select(Item).filter_by(state=state)).one()
