"""The API's JSON objects, as typed dictionaries.

Requests may hold a `datetime`, `date` or `timedelta` where a type allows one. Responses always hold strings.
"""

from ._generated import *  # noqa: F403
