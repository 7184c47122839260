"""The dependency engine: runs each worker as long as its inputs are available. See docs/explanation/workers.md."""

from controller.engine.engine import Engine
from controller.engine.manifold import Bounce, EngineError, Getter, Manifold, Manifolds, Missing, Uninstall, Worker
from controller.engine.offering import Offer, gate, lend, offer

__all__ = [
    "Bounce",
    "Engine",
    "EngineError",
    "Getter",
    "Manifold",
    "Manifolds",
    "Missing",
    "Offer",
    "Uninstall",
    "Worker",
    "gate",
    "lend",
    "offer",
]
