"""Thin functions that touch a private name of Python or of a dependency. The decisions are made by their callers.

If a new release of Python or of a dependency breaks something, look here first.

    Module              Relies on                                            Used by
    asyncio_internals   The current loop and task, and coroutines' frames    handler.tasks
    dropped_coroutines  warnings._warn_unawaited_coroutine, and bytecode     handler.tasks.forgotten_awaits
    executor_maps       The variables of Executor.map's generator            handler.tasks.returned_futures
    call_stacks         The frames of this thread and of others              handler, and reports of timeouts
    import_hooks        The finders in sys.meta_path, and their loaders      handler.libraries, sql
    log_keys            The attributes of Powertools' log formatter          handler.libraries
    orm_internals       Django's connections, and SQLAlchemy's sessions      handler.orms, sql.sqlalchemy_sessions
    psycopg_statements  Connection._start_query, and the frames above it     sql.handler_connection
    botocore_fixes      botocore's pools, parsers, and credentials           aws
    credential_errors   The frames and the wording of botocore's errors      aws, and whatever publishes

Two guards also recognize other libraries' modules by name: `handler.decorated_writes` and `handler.tasks.started_work`.
"""
