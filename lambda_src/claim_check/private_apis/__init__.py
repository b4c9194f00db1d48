"""The code that reads stack frames, or that patches or inspects another library.

If a new release of Python or of a dependency breaks something, look here first. Each module has a test file with its
name in ``tests/unit/private_apis``, except for those that need PostgreSQL, whose tests are in ``tests/stores``.

    Module               Relies on
    frames, own_code     Tracebacks, other threads' stacks, and frames' global variables
    decorators           The frames of Powertools' idempotency, backoff, stamina, and tenacity
    forgotten_awaits     warnings._warn_unawaited_coroutine, and bytecode
    futures              The local variables of the generator that Executor.map returns
    event_loops          Coroutines' frames, and Future._log_traceback
    shared_loop          asyncio's functions that set the current loop and task
    import_hooks         The finders in sys.meta_path, and their loaders
    log_keys             The attributes of Powertools' log formatter
    botocore_fixes       botocore's connection pools, parsers, loaders, and credentials
    credential_errors    The frames and the wording of botocore's errors
    psycopg_statements   Connection._start_query, and the frames above it (test_sql_resets.py)
    django_connections   Django's health checks and atomic blocks (test_sql_applications.py)
    sqlalchemy_engines   SQLAlchemy's pooled connections (test_sql_applications.py)
    sqlalchemy_sessions  Session._deleted and Pool._creator (test_sql_unflushed_sessions.py)
"""
