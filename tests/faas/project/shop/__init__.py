"""A small Django and SQLAlchemy application. See test_process_pool.py."""
