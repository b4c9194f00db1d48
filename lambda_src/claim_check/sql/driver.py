"""Imports psycopg, and says how to get it if it's missing.

Each module that the rest of the product imports from this package imports this one first.
"""

try:
    import psycopg  # noqa: F401 - fail early with a helpful message
except ImportError as error:
    fix = "Fix: pip install 'psycopg[binary]', or pass store to the construct of the function"
    raise ImportError(f"PostgreSQL needs psycopg 3: {error}. {fix}") from None
