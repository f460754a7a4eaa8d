"""What the application offers beyond single commands."""

import hmac
import os
from uuid import NAMESPACE_URL, uuid5

from annals_client import Annals, Erasure
from rules import Forget, Register, school


def register(annals: Annals, student: str, name: str, email: str) -> None:
    secret = os.environ["EMAIL_SECRET"].encode()
    email_hash = hmac.new(secret, email.strip().lower().encode(), "sha256").hexdigest()
    annals.execute_by_query(school, Register(student, name, email, email_hash))


def dashboard(annals: Annals, min_free: int) -> list[str]:
    selection = annals.select("courses", where=[("free", ">=", min_free)], order_by=["-free"], limit=50)
    return [f"{row.columns['title']}: {row.columns['free']} free" for row in selection.rows]


def forget(annals: Annals, student: str) -> Erasure:
    annals.execute_by_query(school, Forget(student))

    # The id depends only on the student, so a repeated request finds the same erasure.
    stream = f"student-{student}"
    return annals.erase(stream, reason="requested by the student", erasure_id=uuid5(NAMESPACE_URL, stream))
