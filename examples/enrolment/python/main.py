"""Tries each feature once. It needs an empty log with the projection `courses`."""

from annals_client import Annals
from app import dashboard, forget, register
from rules import Define, Enrol, Rejected, school

with Annals() as annals:
    annals.execute_by_query(school, Define("c1", "Logic", capacity=1))
    annals.execute_by_query(school, Define("c2", "Algebra", capacity=20))
    annals.execute_by_query(school, Define("c3", "Rhetoric", capacity=30))
    register(annals, "s1", "Ada", "ada@example.com")
    register(annals, "s2", "Bob", "bob@example.com")

    # Ada gets the only seat. Her request arrives twice, and is executed once.
    annals.execute_by_query(school, Enrol("c1", "s1"), command_id="request-1")
    again = annals.execute_by_query(school, Enrol("c1", "s1"), command_id="request-1")
    print("duplicate:", again.duplicate)
    try:
        annals.execute_by_query(school, Enrol("c1", "s2"))
    except Rejected as rejection:
        print("Bob:", rejection)

    annals.execute_by_query(school, Enrol("c2", "s2"))
    print(dashboard(annals, min_free=1))

    # Ada's address is taken until she is forgotten.
    try:
        register(annals, "s3", "Ada", "ADA@example.com")
    except Rejected as rejection:
        print("Ada:", rejection)
    forget(annals, "s1")
    print("events with her data:", len(annals.read("student-s1").events))
    register(annals, "s3", "Ada", "ada@example.com")
    print("Ada has registered again")
